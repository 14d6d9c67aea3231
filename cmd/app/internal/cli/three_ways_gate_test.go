//go:build gate

package cli_test

import (
	"cmp"
	"context"
	"database/sql"
	"errors"
	"html"
	"net/http"
	"net/http/httptest"
	"net/url"
	"regexp"
	"strings"
	"sync"
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/millrace-go/millrace/admin"
	"github.com/millrace-go/millrace/admin/admintype"
	"github.com/millrace-go/millrace/console"
	"github.com/millrace-go/millrace/inbox"
	"github.com/millrace-go/millrace/internal/tools/testkit"
	"github.com/millrace-go/millrace/kafka"
)

// troubled is a database in which each kind of change has something to do.
const troubled = `
	insert into millrace.inbox (consumer, event_id, state, topic, payload_hash, headers, payload, deaths, due_at)
	values ('mail', 'dead-1', 'dead', 'foreign', '', '{}', '{"n":1}', 1, null), ('mail', 'dead-2', 'dead', 'foreign', '', '{}', '{"n":2}', 1, null),
	       ('mail', 'parked', 'parked', 'foreign', '', '{}', '{}', 0, now() + interval '1 hour');
	insert into millrace.outbox (event_id, topic, partition_key) values ('refused', 'orders', 'k');
	insert into millrace.outbox_parked (shard, position, event_id, topic, partition_key, state, blocks)
	select shard, position, event_id, topic, partition_key, 'quarantined', true from millrace.outbox where event_id = 'refused'`

// changedRows has all that a change may write, apart from times.
const changedRows = `select concat_ws(E'\n',
	(select string_agg(concat_ws(' ', consumer, event_id, state, owner, replays, convert_from(payload, 'UTF8'), corrected_by, due_at <= now()), E'\n' order by state, payload, event_id)
	   from millrace.inbox),
	(select string_agg(concat_ws(' ', event_id, state, blocks, attempts, owner, topic_override), E'\n' order by event_id) from millrace.outbox_parked),
	(select string_agg(concat_ws(' ', consumer, actor, reason), E'\n') from millrace.inbox_pause),
	(select string_agg(concat_ws(' ', topic, actor, reason), E'\n') from millrace.outbox_pause),
	(select string_agg(concat_ws(' ', state, actor, reason, filter), E'\n') from millrace.replay),
	(select string_agg(event_id, ' ' order by event_id) from millrace.ledger_resend),
	(select string_agg(line, E'\n' order by line) from (select concat_ws(' ', 'audit:', actor, action, subject, reason, detail) from millrace.audit) a (line)))`

// operated is one database, with the three ways to change it.
type operated struct {
	*testing.T
	db        *sql.DB
	client    *admin.Client
	publisher *kafka.Publisher
	env       []string
	job       string // replaces JOB in a command or a path
}

// inGo previews a change, and returns the function that applies it.
type inGo func(o *operated) (confirm string, apply func(confirm string) error)

func previewed[R any](of func(o *operated) admin.Change[R]) inGo {
	return func(o *operated) (string, func(string) error) {
		p, err := of(o).Preview(o.Context())
		require.NoError(o, err)
		return p.Confirm, func(confirm string) error {
			_, err := of(o).Apply(o.Context(), confirm, inbox.By{Actor: "ann", Reason: "why"})
			return err
		}
	}
}

type threeWays struct {
	command    string
	path, form string // of the console, if it has the change
	inGo       inGo
	prepare    func(o *operated)
	meanwhile  string // puts another event into the selection, in place of a previewed one
}

func eachChange() map[string]threeWays {
	type (
		ofInbox  = admin.Change[[]admintype.InboxChange]
		ofOutbox = admin.Change[[]admintype.OutboxChange]
		plain    = admin.Change[struct{}]
	)
	const (
		otherDead   = `update millrace.inbox set event_id = 'unseen' where event_id = 'dead-1'`
		otherParked = `update millrace.inbox set event_id = 'unseen' where event_id = 'parked'`
		otherUnsent = `with e as (insert into millrace.outbox (event_id, topic, partition_key) values ('unseen', 'orders', 'k') returning shard, position, event_id)
			update millrace.outbox_parked set (shard, position, event_id) = (select * from e)`
	)
	mail := admintype.Selection{Filter: admintype.Filter{Consumer: "mail"}}
	unsent, orders := admin.ParkedSelection{Filter: admintype.ParkedFilter{Topic: "orders"}}, admintype.Pause{Topic: "orders"}
	after := func(args string) func(*operated) { return func(o *operated) { o.run(0, args) } }
	replaying := func(o *operated) {
		o.run(0, "dlq replay --consumer mail --detach --yes")
		o.job = testkit.Scan[string](o, o.db, "select id::text from millrace.replay")
	}
	return map[string]threeWays{
		"discard": {command: "dlq discard --consumer mail", path: "dlq-discard?consumer=mail", meanwhile: otherDead,
			inGo: previewed(func(o *operated) ofInbox { return o.client.Discard(mail) })},
		"assign": {command: "dlq assign --consumer mail --owner bob", path: "dlq-assign?consumer=mail", form: "to=bob", meanwhile: otherDead,
			inGo: previewed(func(o *operated) ofInbox { return o.client.Assign(mail, "bob") })},
		"retry": {command: "dlq retry --consumer mail", path: "dlq-retry?consumer=mail", meanwhile: otherParked,
			inGo: previewed(func(o *operated) ofInbox { return o.client.Retry(mail) })},
		"replay": {command: "dlq replay --consumer mail --detach", path: "dlq-replay?consumer=mail", meanwhile: otherDead,
			inGo: previewed(func(o *operated) admin.Change[admin.ReplayReport] {
				return o.client.Replay(admintype.ReplayRequest{Selection: mail})
			})},
		"correct": {command: "dlq correct dead-1 --payload -", path: "dlq-correct?consumer=mail&event=dead-1", form: `payload={"n":7}`,
			inGo: previewed(func(o *operated) admin.Change[admintype.Corrected] {
				return o.client.Correct(admintype.Correction{Ref: inbox.Ref{Consumer: "mail", EventID: "dead-1"}, Payload: []byte(`{"n":7}`)})
			})},
		"pause consumer": {command: "consumer pause mail", path: "consumer-pause?consumer=mail",
			inGo: previewed(func(o *operated) plain { return o.client.PauseConsumer("mail") })},
		"resume consumer": {command: "consumer resume mail", path: "consumer-resume?consumer=mail", prepare: after("consumer pause mail"),
			inGo: previewed(func(o *operated) plain { return o.client.ResumeConsumer("mail") })},
		"retry parked": {command: "outbox retry --topic orders", path: "outbox-retry?topic=orders", meanwhile: otherUnsent,
			inGo: previewed(func(o *operated) ofOutbox { return o.client.RetryParked(unsent) })},
		"skip parked": {command: "outbox skip --topic orders", path: "outbox-skip?topic=orders", meanwhile: otherUnsent,
			inGo: previewed(func(o *operated) ofOutbox { return o.client.SkipParked(unsent) })},
		"discard parked": {command: "outbox discard --topic orders", path: "outbox-discard?topic=orders", meanwhile: otherUnsent,
			inGo: previewed(func(o *operated) ofOutbox { return o.client.DiscardParked(unsent) })},
		"edit parked": {command: "outbox edit --topic orders --destination other", meanwhile: otherUnsent,
			inGo: previewed(func(o *operated) ofOutbox { return o.client.EditParked(unsent, admintype.Edit{Topic: "other"}) })},
		"assign parked": {command: "outbox assign --topic orders --owner bob", meanwhile: otherUnsent,
			inGo: previewed(func(o *operated) ofOutbox { return o.client.AssignParked(unsent, "bob") })},
		"pause sending": {command: "outbox pause --topic orders", path: "outbox-pause?topic=orders",
			inGo: previewed(func(o *operated) plain { return o.client.PauseSending(orders) })},
		"resume sending": {command: "outbox resume --topic orders", path: "outbox-resume?topic=orders", prepare: after("outbox pause --topic orders"),
			inGo: previewed(func(o *operated) plain { return o.client.ResumeSending(orders) })},
		"stop job": {command: "jobs stop JOB", path: "job-stop?id=JOB", prepare: replaying,
			inGo: previewed(func(o *operated) admin.Change[admin.Job] { return o.client.StopJob(o.job) })},
		"cancel job": {command: "jobs cancel JOB", path: "job-cancel?id=JOB", prepare: replaying,
			inGo: previewed(func(o *operated) admin.Change[admin.Job] { return o.client.CancelJob(o.job) })},
		"refill": {command: "reconcile rebuild --consumer new --topic JOB", prepare: (*operated).loseAnEvent,
			meanwhile: `with gone as (delete from millrace.outbox where event_id = 'lost' returning topic),
				e as (insert into millrace.outbox (event_id, topic) select 'unseen', topic from gone returning shard, position)
				insert into millrace.outbox_receipt_batch (shard, bucket, positions, kafka_partitions, kafka_offsets, attempts, claim_version)
				select shard, position >> 10, array[position], '{0}', '{1001}', '{1}', 1 from e`,
			inGo: previewed(func(o *operated) admin.Change[admin.RefillReport] {
				return o.client.Refill(admin.RefillRequest{Consumer: "new", Topic: o.job, New: true})
			})},
		"repair": {command: "reconcile repair", path: "reconcile-repair", prepare: func(o *operated) { o.loseAnEvent(); o.reconcile() },
			inGo: previewed(func(o *operated) admin.Change[admin.RepairReport] {
				return o.client.Repair(o.publisher, admin.RepairRequest{})
			})},
	}
}

func TestEachChangeDoesTheSameInCommandConsoleAndGo(t *testing.T) {
	t.Parallel()
	for name, c := range eachChange() {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			var want string
			for _, way := range c.ways() {
				o := newOperated(t, c)
				before := o.rows()
				require.NoError(t, way(o)())
				if name == "replay" {
					o.releaseAll()
				}
				want = cmp.Or(want, o.rows())
				require.Equal(t, want, o.rows())
				require.Greater(t, strings.Count(want, "audit: ann"), strings.Count(before, "audit: ann"))
			}
		})
	}
}

func TestNoWayChangesAnEventThatItsPreviewHasNotListed(t *testing.T) {
	t.Parallel()
	for name, c := range eachChange() {
		if c.meanwhile == "" {
			continue
		}
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			o := newOperated(t, c)
			var confirmations []func() error
			for _, way := range c.ways() {
				confirmations = append(confirmations, way(o))
			}
			confirm, _ := c.inGo(o)
			count, _, _ := strings.Cut(confirm, ":")
			o.run(6, c.command+" --confirm "+count)
			testkit.Exec(t, o.db, c.meanwhile)
			before := o.rows()
			for _, apply := range confirmations {
				require.ErrorContains(t, apply(), "the events differ from")
			}
			require.Equal(t, before, o.rows())
		})
	}
}

// ways returns a function for each way that previews the change. Its result confirms that preview.
func (c threeWays) ways() []func(*operated) func() error {
	ways := []func(*operated) func() error{
		func(o *operated) func() error {
			confirm, apply := c.inGo(o)
			return func() error { return apply(confirm) }
		},
		func(o *operated) func() error {
			var preview struct{ Confirm string }
			o.run(0, c.command+" --dry-run --json").document(o.T, &preview)
			args := c.command
			if preview.Confirm != "" {
				inGo, _ := c.inGo(o)
				require.Equal(o, inGo, preview.Confirm)
				args += " --confirm " + preview.Confirm
			}
			return func() error {
				if r := o.try(args); r.code != 0 {
					return errors.New(r.stderr)
				}
				return nil
			}
		},
	}
	if c.path == "" {
		return ways
	}
	return append(ways, func(o *operated) func() error {
		form := url.Values{"reason": {"why"}}
		for _, field := range regexp.MustCompile(`type="hidden" name="([^"]*)" value="([^"]*)"`).FindAllStringSubmatch(o.post(c.path, c.form).Body.String(), -1) {
			form.Set(field[1], html.UnescapeString(field[2]))
		}
		return func() error {
			if r := o.post(c.path, form.Encode()); r.Code != http.StatusSeeOther {
				return errors.New(r.Body.String())
			}
			return nil
		}
	})
}

func newOperated(t *testing.T, c threeWays) *operated {
	db, dsn := testkit.MigratedDatabase(t)
	testkit.Exec(t, db, troubled)
	client, err := admin.New(db, admin.Config{}, nil)
	require.NoError(t, err)
	o := &operated{T: t, db: db, client: client, env: []string{"MILLRACE_DATABASE_URL=" + dsn}}
	if c.prepare != nil {
		c.prepare(o)
	}
	return o
}

func (o *operated) try(args string) result {
	cmd := command(o.T, millrace, o.env, strings.Fields(strings.ReplaceAll(args, "JOB", o.job)+" --actor ann --reason why")...)
	cmd.Stdin = strings.NewReader(`{"n":7}`)
	return run(o.T, cmd)
}

func (o *operated) run(code int, args string) result {
	o.Helper()
	r := o.try(args)
	require.Equal(o, code, r.code, "%s: %s", args, r.stderr)
	return r
}

func (o *operated) post(path, form string) *httptest.ResponseRecorder {
	config := console.Config{Authorize: func(*http.Request) console.User { return console.User{Name: "ann", Role: console.Operator} }}
	if o.publisher != nil {
		config.Publisher = o.publisher
	}
	handler, err := console.New(o.db, config)
	require.NoError(o, err)
	request := httptest.NewRequestWithContext(o.Context(), http.MethodPost, "/"+strings.ReplaceAll(path, "JOB", o.job), strings.NewReader(form))
	request.Header.Set("Content-Type", "application/x-www-form-urlencoded")
	response := httptest.NewRecorder()
	handler.ServeHTTP(response, request)
	return response
}

// rows leaves out the names and times that differ between databases.
func (o *operated) rows() string {
	rows := testkit.Scan[string](o, o.db, changedRows)
	if o.job != "" {
		rows = strings.ReplaceAll(rows, o.job, "JOB")
	}
	return regexp.MustCompile(`[0-9a-f]{8}-[0-9a-f-]{27}|\d{4}-\d\d-\d\dT[\d:.+]+|\d+:\d+:[\d,]*`).ReplaceAllString(rows, "ID")
}

// releaseAll drives the replay until it has released its events, as the console does by itself.
func (o *operated) releaseAll() {
	ctx, cancel := context.WithCancel(o.Context())
	var driving sync.WaitGroup
	driving.Go(func() { o.client.RunReplays(ctx) })
	defer driving.Wait()
	defer cancel()
	require.Eventually(o, func() bool {
		return testkit.Scan[int](o, o.db, "select count(*) from millrace.inbox where state = 'dead'") == 0
	}, time.Minute, 5*time.Millisecond)
}

// loseAnEvent gives an event a receipt, but no record in its topic.
func (o *operated) loseAnEvent() {
	o.job = testkit.Topic(o, 1)
	testkit.Exec(o, o.db, `with lost as (insert into millrace.outbox (event_id, topic) values ('lost', $1) returning shard, position)
		insert into millrace.outbox_receipt_batch (shard, bucket, positions, kafka_partitions, kafka_offsets, attempts, claim_version)
		select shard, position >> 10, array[position], '{0}', '{1000}', '{1}', 1 from lost`, o.job)
}

func (o *operated) reconcile() {
	brokers := testkit.Kafka(o)
	o.env = append(o.env, "MILLRACE_KAFKA_BROKERS="+strings.Join(brokers, ","))
	require.Equal(o, 3, run(o.T, command(o.T, millrace, o.env, "reconcile", "run")).code)
	var err error
	o.publisher, err = kafka.NewPublisher(kafka.PublisherConfig{Connection: kafka.Connection{Brokers: brokers}}, nil)
	require.NoError(o, err)
	o.Cleanup(func() { require.NoError(o, o.publisher.Close()) })
}
