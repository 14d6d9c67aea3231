package crash

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"hash/fnv"
	"slices"
	"sync"
	"time"

	"github.com/google/uuid"
	"github.com/twmb/franz-go/pkg/kadm"
	"github.com/twmb/franz-go/pkg/kerr"
	"github.com/twmb/franz-go/pkg/kgo"
	"golang.org/x/sync/errgroup"

	"github.com/millrace-go/millrace/cmd/app/internal/broker"
	"github.com/millrace-go/millrace/event"
	"github.com/millrace-go/millrace/internal/database/postgres"
	"github.com/millrace-go/millrace/internal/tools/recording"
	"github.com/millrace-go/millrace/lab"
)

// notReached is the violation of a case whose fault never happened.
const notReached = "not reached"

// Run runs the cases in parallel and returns their results in the order of the cases. A case that could not run counts as failed.
// If ctx ends, Run returns an error and the results of the finished cases.
func Run(ctx context.Context, c Config, cases []Case) ([]Result, error) {
	if err := c.ready(ctx); err != nil {
		return nil, err
	}
	results := make([]*Result, len(cases))
	group, running := errgroup.WithContext(ctx)
	group.SetLimit(max(c.Parallel, 1))
	var mu sync.Mutex
	done := 0
	for n, one := range cases {
		group.Go(func() error {
			result, err := c.run(running, one)
			if err == nil && one.bypassed(result) {
				lost := result.LostLeases
				result, err = c.run(running, one)
				result.SecondTry, result.LostLeases = true, lost+result.LostLeases
			}
			if err != nil && running.Err() != nil {
				return fmt.Errorf("%s: %w", one.Name, err)
			}
			if err != nil { // The other cases continue.
				result.add("could not be carried out: " + err.Error())
				result.Passed = false
			}
			mu.Lock()
			defer mu.Unlock()
			results[n] = &result
			done++
			c.Done(result, done, len(cases))
			return nil
		})
	}
	err := group.Wait()
	var ended []Result
	for _, r := range results {
		if r != nil {
			ended = append(ended, *r)
		}
	}
	return ended, err
}

// bypassed reports whether other relays may have done the faulty relay's work, and nothing else went wrong. That happens if a stall
// costs that relay its shards. Such a run has tested no crash.
func (c Case) bypassed(r Result) bool {
	return c.role == relayRole && r.Relays > 1 && slices.Equal(r.Violations, []string{notReached})
}

// ready waits until the broker serves consumer groups. That takes a moment after its start.
func (c Config) ready(ctx context.Context) error {
	if c.OnPostgres {
		return nil
	}
	client, err := broker.NewClient(c.Brokers)
	if err != nil {
		return err
	}
	defer client.Close()
	admin := kadm.NewClient(client)
	var last error
	err = until(ctx, patience, func(ctx context.Context) (bool, error) {
		_, last = admin.FetchOffsets(ctx, "lab")
		return last == nil || errors.Is(last, kerr.GroupIDNotFound), nil
	})
	if errors.Is(err, errPatience) {
		return fmt.Errorf("consumer groups: %w", last)
	}
	return err
}

// run runs one case on a stage of its own.
func (c Config) run(ctx context.Context, one Case) (result Result, err error) {
	if err := ctx.Err(); err != nil {
		return Result{}, err
	}
	began := time.Now()
	result = Result{Case: one.Name, Action: one.Action, Relays: one.Relays, Batch: one.Batch, Observed: map[string]any{}}
	s, err := newStage(c, "lab_"+uuid.NewString()[:8])
	if err != nil {
		return Result{}, err
	}
	defer func() { err = errors.Join(err, s.clear(ctx)) }()
	if err := s.set(ctx, one.Name != migrateCase); err != nil {
		return result, err
	}
	err = one.play(ctx, s, one.source(c.Seed), &result)
	if err = cmp.Or(err, s.reportLeases(ctx, &result)); err != nil {
		s.reportWorkers(&result) // one of them may be the cause
		return result, err
	}
	if one.Action != "" && !result.Reached {
		result.add(notReached)
	}
	result.Passed = len(result.Violations) == 0
	result.Seconds = time.Since(began).Seconds()
	return result, nil
}

func hash(text string) uint64 {
	h := fnv.New64a()
	_, _ = h.Write([]byte(text))
	return h.Sum64()
}

// Result is the outcome of a case.
type Result struct {
	Case     string
	What     string
	Action   Action
	Relays   int
	Batch    int
	Passed   bool
	Reached  bool
	Expected string
	Observed map[string]any
	// Violations describes each problem in one line.
	Violations []string
	Kills      int
	Seconds    float64

	LostLeases  int  // that relays had to replace, in both tries
	SecondTry   bool // the first try did not reach its crash point
	NeedsShards int  // if not 0, the case ran with one relay, because several need this many shards
}

func (r *Result) add(violations ...string) { r.Violations = append(r.Violations, violations...) }

// judge gathers the history and adds its violations to result.
func (s *stage) judge(ctx context.Context, result *Result) error {
	h, err := s.history(ctx)
	if err != nil {
		return err
	}
	count(h, result.Observed)
	result.Kills = s.kills
	s.reportWorkers(result)
	if len(s.open()) > 0 {
		result.add(fmt.Sprintf("%d operations were never acknowledged", len(s.open())))
	}
	for _, v := range lab.Judge(h) {
		result.add(v.String())
	}
	condemned, err := s.count(ctx, "select count(*) from {{schema}}.inbox where error_class = 'crash'")
	if err != nil {
		return err
	}
	if condemned > 0 {
		result.add(fmt.Sprintf("%d healthy events became dead letters because consumers were killed", condemned))
	}
	return s.deadLetters(ctx, h, result)
}

// reportWorkers adds the failures of workers that are not reported yet.
func (s *stage) reportWorkers(result *Result) {
	result.add(s.unwell...)
	s.unwell = nil
	for _, p := range s.processes {
		if err := p.unwell(); err != nil {
			result.add(err.Error())
			p.told = true
		}
	}
}

// deadLetters checks that each dead letter has a record on the dead-letter topic.
func (s *stage) deadLetters(ctx context.Context, h lab.History, result *Result) error {
	ids, err := s.told(ctx)
	if err != nil {
		return err
	}
	told := map[string]bool{}
	for _, id := range ids {
		told[id] = true
	}
	dead := map[string]bool{}
	for _, d := range h.DeadLetters {
		dead[d.EventID] = true
		if !told[d.EventID] {
			result.add(fmt.Sprintf("dead letter %s is not on the topic of dead letters", d.EventID))
		}
	}
	if len(told) > len(dead) {
		result.add(fmt.Sprintf("%d dead letters, and %d on their topic", len(dead), len(told)))
	}
	return nil
}

// told returns the events that the records on the dead-letter topic name.
func (s *stage) told(ctx context.Context) (ids []string, err error) {
	topic := s.name + ".dlq"
	if s.onPostgres {
		return postgres.Collect(ctx, s.db, func(id *string) []any { return []any{id} }, inSchema(s.name, toldSQL), topic, event.OriginalIDKey)
	}
	records, err := broker.ReadTopic(ctx, s.brokers, topic)
	for _, r := range records {
		ids = append(ids, broker.Header(r, event.OriginalIDKey))
	}
	return ids, err
}

// count adds the figures of a history.
func count(h lab.History, to map[string]any) {
	distinct, effects := map[string]bool{}, map[string]bool{}
	for _, r := range h.Records {
		distinct[r.EventID] = true
	}
	for _, e := range h.Effects {
		effects[e.EventID] = true
	}
	claims := 0
	for _, s := range h.Settlements {
		if s.Claim {
			claims++
		}
	}
	to["committed"], to["on_the_wire"], to["wire_duplicates"] = len(h.Committed), len(distinct), len(h.Records)-len(distinct)
	to["effects"], to["duplicated_effects"], to["dead_letters"] = len(effects), len(h.Effects)-len(effects), len(h.DeadLetters)
	to["claims"], to["quarantined"] = claims, len(h.Quarantined)
}

// aftermath is how long an injected fault may still cause a duplicate: one lease plus one request.
const aftermath = lease + 25*time.Second

// kafka is how the checker reaches the brokers.
func (s *stage) kafka() []kgo.Opt {
	return []kgo.Opt{kgo.SeedBrokers(s.brokers.Brokers...), kgo.DisableClientMetrics(), kgo.RetryTimeout(10 * time.Second)}
}

func (s *stage) consumers() []lab.Consumer {
	return []lab.Consumer{{Name: s.name, Topics: []string{s.name}}}
}

// history is everything that is to be judged.
func (s *stage) history(ctx context.Context) (lab.History, error) {
	h, err := recording.Gather(ctx, s.db, s.journal, recording.GatherConfig{
		Schema: s.name, Kafka: s.kafka(), OnPostgres: s.onPostgres, Topics: []string{s.name}, Consumers: s.consumers(),
	})
	if err != nil {
		return lab.History{}, err
	}
	cleaned, err := s.cleaned(ctx)
	if err != nil {
		return lab.History{}, err
	}
	h.Outbox, h.Records = append(h.Outbox, cleaned...), s.afterKeptLog(h.Records)
	lost, err := s.lostLeases(ctx)
	if err != nil {
		return lab.History{}, err
	}
	s.mu.Lock()
	defer s.mu.Unlock()
	h.Faults = append(lost.faults(), s.faults...) // without the journal's takeovers, which a broken relay can cause itself
	h.Operations = append(h.Operations, s.attempts...)
	return h, nil
}
