package inbox

// A process has a subscription for each consumer and topic, and most of them have no parked event most of the time. If each tried a
// claim every second, an idle process would keep the database busy. So all subscriptions of a pool and schema poll at the same
// moments, and the first one asks for all of them in one query.
//
// The answer is only a hint. A subscription that gets none runs its own claim.

import (
	"context"
	"database/sql"
	_ "embed"
	"slices"
	"sync"
	"time"

	"github.com/lib/pq"

	"github.com/millrace-go/millrace/internal/consumer/pause"
	"github.com/millrace-go/millrace/internal/consumer/roster"
	"github.com/millrace-go/millrace/internal/database/postgres"
)

//go:embed sql/idle.sql
var idleSQL string

const (
	// A full query looks for all due events. While an old snapshot exists, it must read the dead index entries of every event that
	// was finished since, and can become slow. So full queries get only a twentieth of the time: if they take 200 ms, one runs every
	// 4 s.
	fullShare = 20
	// recently is how far back the other queries look for due events. It is also the longest time between two full queries.
	recently = time.Minute
)

// poller runs the shared query for the subscriptions of one pool and schema.
type poller struct {
	epoch time.Time // polls happen at whole multiples of a subscription's interval after this time

	mu      sync.Mutex
	sources []source   // one for each subscription
	latest  *pollQuery // it may still be running

	fullTook time.Duration // how long the latest full query took
	nextFull time.Time     // the earliest time for the next one
}

// source names the events of a subscription.
type source struct{ consumer, topic string }

// pollQuery is one run of the shared query.
type pollQuery struct {
	began time.Time
	full  bool // it looks for all due events, and not only for recent ones
	done  chan struct{}
	hints map[source]hint // set before done is closed; nil after an error
}

// hint is what the shared query says about one source.
type hint struct {
	first   sql.NullTime // the earliest due_at, if an event is due
	silence sql.NullTime // the latest heartbeat of a silent process; it changes when another process falls silent
}

// pollers has the pollers of one sql.DB.
type pollers struct {
	mu       sync.Mutex
	bySchema map[string]*poller
}

// watch adds a source to the schema's poller, until forget is called.
func (p *pollers) watch(schema string, s source) *poller {
	p.mu.Lock()
	defer p.mu.Unlock()
	shared := p.bySchema[schema]
	if shared == nil {
		shared = &poller{epoch: time.Now()}
		p.bySchema[schema] = shared
	}
	shared.mu.Lock()
	defer shared.mu.Unlock()
	shared.sources = append(shared.sources, s)
	return shared
}

func (p *poller) forget(s source) {
	p.mu.Lock()
	defer p.mu.Unlock()
	i := slices.Index(p.sources, s)
	p.sources = slices.Delete(p.sources, i, i+1)
}

// lastPoll returns the most recent moment at which the subscriptions with this interval were to poll.
func (p *poller) lastPoll(interval time.Duration) time.Time {
	return p.epoch.Add(time.Since(p.epoch).Truncate(interval))
}

// ask returns the hint for a source. It runs the shared query, unless another subscription has begun it for this poll. known is
// false if the query has failed, or has no row for the source.
func (p *poller) ask(ctx context.Context, store *Store, s source, interval time.Duration) (h hint, known bool) {
	current, sources := p.join(interval)
	runsQuery := sources != nil // this subscription is the first to ask in this poll
	if runsQuery {
		// The error can be dropped. Without a hint, each subscription runs its own claim, which meets and reports the error.
		current.hints, _ = store.hints(ctx, sources, current.full)
		succeeded := current.hints != nil
		if current.full && succeeded {
			p.noteFull(time.Since(current.began))
		}
		close(current.done)
	}
	select {
	case <-current.done:
		h, known = current.hints[s]
	case <-ctx.Done():
	}
	return h, known
}

// noteFull plans the next full query, after one that took the given time.
func (p *poller) noteFull(took time.Duration) {
	p.mu.Lock()
	defer p.mu.Unlock()
	cost := min(took, p.fullTook) // one slow query proves nothing, because it may only have waited for a connection
	wait := min(fullShare*cost, recently)
	p.nextFull = time.Now().Add(wait)
	p.fullTook = took
}

// join returns the shared query for this poll. If the caller has to run the query, join also returns the sources.
func (p *poller) join(interval time.Duration) (*pollQuery, []source) {
	p.mu.Lock()
	defer p.mu.Unlock()
	begunForThisPoll := p.latest != nil && !p.latest.began.Before(p.lastPoll(interval))
	if begunForThisPoll {
		return p.latest, nil
	}
	began := time.Now()
	fullIsDue := !time.Now().Before(p.nextFull)
	p.latest = &pollQuery{began: began, full: fullIsDue, done: make(chan struct{})}
	return p.latest, slices.Clone(p.sources)
}

// hints runs the shared query. To save another query, it also reads which consumers are paused, and tells this process's
// deliveries.
func (s *Store) hints(ctx context.Context, sources []source, full bool) (map[source]hint, error) {
	ctx, cancel := context.WithTimeout(ctx, answerTimeout)
	defer cancel()
	var consumers, topics, paused []string
	for _, one := range sources {
		consumers, topics = append(consumers, one.consumer), append(topics, one.topic)
	}
	type row struct {
		source
		hint
		pause bool // the row is no hint, and only names a paused consumer
	}
	began := time.Now()
	lookBack := sql.NullInt64{Int64: recently.Milliseconds(), Valid: !full} // null means no limit
	rows, err := postgres.Collect(ctx, s.db, func(r *row) []any { return []any{&r.consumer, &r.topic, &r.first, &r.pause, &r.silence} },
		s.SQL(idleSQL), pq.Array(consumers), pq.Array(topics), lookBack, roster.Silence.Milliseconds())
	if err != nil {
		return nil, err
	}
	hints := map[source]hint{}
	for _, r := range rows {
		if r.pause {
			paused = append(paused, r.consumer)
		} else {
			hints[r.source] = r.hint
		}
	}
	pause.Of(s.db, s.schema).Note(paused, began)
	return hints, nil
}
