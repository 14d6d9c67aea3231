//go:build gate

package retention_test

import (
	"fmt"
	"math/rand/v2"
	"slices"
	"testing"
	"time"

	"github.com/lib/pq"
	"github.com/stretchr/testify/require"

	"github.com/millrace-go/millrace/internal/tools/testkit"
	"github.com/millrace-go/millrace/retention"
)

// modelled is what a history knows about an event.
type modelled struct {
	id                         string
	days                       int
	sent, quarantined, flagged bool
	proven                     bool              // the newest run saw it with its receipt
	states                     map[string]string // by consumer
}

// history applies random steps to a database and to a model of it.
type history struct {
	*rig
	*rand.Rand

	events    []*modelled
	consumers []string
	floor     int // in days, of a running reconciliation; 0 = none runs
	written   int
	deleted   int
}

func TestRandomHistoriesDeleteExactlyTheEventsThatMayGo(t *testing.T) {
	for seed := range uint64(4) {
		t.Run(fmt.Sprint("seed ", seed), func(t *testing.T) {
			t.Parallel()
			h := &history{rig: newRig(t), Rand: rand.New(rand.NewPCG(seed, 0))}
			steps := []func(){h.write, h.send, h.send, h.consume, h.consume, h.consume, h.quarantine, h.explain, h.reconcile, h.reconcile, h.begin, h.pass}
			for range 6 {
				for _, i := range h.Perm(len(steps)) {
					steps[i]()
				}
			}
			h.pass()
			require.Positive(t, h.deleted)
			require.NotEmpty(t, h.events)
		})
	}
}

// some applies change to a share of the events that match, and returns their ids as an array.
func (h *history) some(share float64, matches func(*modelled) bool, change func(*modelled)) any {
	ids := []string{}
	for _, e := range h.events {
		if matches(e) && h.Float64() < share {
			change(e)
			ids = append(ids, e.id)
		}
	}
	return pq.Array(ids)
}

func (h *history) write() {
	var ids []string
	var ages []int
	for range 30 + h.IntN(40) {
		h.written++
		e := &modelled{id: fmt.Sprint("e-", h.written), days: 30, states: map[string]string{}}
		if h.IntN(8) == 0 {
			e.days = []int{1, 20}[h.IntN(2)]
		}
		h.events, ids, ages = append(h.events, e), append(ids, e.id), append(ages, e.days)
	}
	h.exec(`insert into millrace.outbox (event_id, topic, partition_key, payload, created_at)
		select id, 'orders', 'k' || n % 5, repeat('x', n::int)::bytea, now() - days * interval '1 day'
		  from unnest($1::text[], $2::int[]) with ordinality e(id, days, n)`, pq.Array(ids), pq.Array(ages))
	h.exec("select setval('millrace.outbox_position_seq', last_value + $1) from millrace.outbox_position_seq", h.IntN(2)*h.IntN(900))
}

func (h *history) send() {
	h.exec(`insert into millrace.outbox_receipt_batch (shard, bucket, positions, kafka_partitions, kafka_offsets, attempts, claim_version, sent_at)
		select shard, position >> 10, array_agg(position), array_agg(0), array_agg(position), array_agg(1), 1, min(created_at)
		  from millrace.outbox where event_id = any($1) group by 1, 2`,
		h.some(0.9, func(e *modelled) bool { return !e.sent }, func(e *modelled) { e.sent = true }))
}

// consume also lets a consumer finish dead letters, and handle events whose receipt is late.
func (h *history) consume() {
	consumer := []string{"projection", "mails"}[h.IntN(2)]
	for _, next := range []struct {
		state string
		share float64
	}{{"dead", 0.05}, {"discarded", 0.05}, {"done", 0.9}} {
		rows := h.exec(`insert into millrace.inbox (consumer, event_id, state, topic, payload_hash, headers, updated_at)
			select $1, event_id, $2, topic, '', '{}', created_at from millrace.outbox where event_id = any($3)
			    on conflict (consumer, event_id) do update set state = excluded.state`, consumer, next.state,
			h.some(next.share, func(e *modelled) bool {
				return e.states[consumer] == "" || e.states[consumer] == "dead" && h.IntN(3) == 0
			},
				func(e *modelled) { e.states[consumer] = next.state }))
		if rows > 0 && !slices.Contains(h.consumers, consumer) {
			h.consumers = append(h.consumers, consumer)
		}
	}
}

func (h *history) quarantine() {
	h.exec(`insert into millrace.outbox_parked (shard, position, event_id, topic, state, blocks)
		select shard, position, event_id, topic, 'quarantined', false from millrace.outbox where event_id = any($1)`,
		h.some(0.02, func(e *modelled) bool { return !e.quarantined }, func(e *modelled) { e.quarantined = true }))
}

func (h *history) explain() {
	h.exec("update millrace.ledger_finding set state = 'explained' where event_id = any($1)",
		h.some(0.3, func(e *modelled) bool { return e.flagged }, func(e *modelled) { e.flagged = false }))
}

func (h *history) reconcile() {
	h.exec("delete from millrace.ledger_run where state = 'running'")
	h.floor = 0
	for _, e := range h.events {
		e.proven, e.flagged = e.sent, e.flagged || h.IntN(30) == 0
	}
	h.exec(`insert into millrace.ledger_finding (run_id, kind, subject, event_id, shard, position)
		select $1, 'missing_in_topic', event_id, event_id, shard, position from millrace.outbox where event_id = any($2)`,
		h.reconciled(), h.some(1, func(e *modelled) bool { return e.flagged }, func(*modelled) {}))
}

func (h *history) begin() {
	if h.floor == 0 {
		h.floor = 25
		h.running(25 * day)
	}
}

func (h *history) mayGo(e *modelled) bool {
	unfinished := func(consumer string) bool { return e.states[consumer] == "" || e.states[consumer] == "dead" }
	return e.days > max(14, h.floor) && e.sent && e.proven && !e.quarantined && !e.flagged && !slices.ContainsFunc(h.consumers, unfinished)
}

func (h *history) pass() {
	config := retention.Config{BatchSize: []int{0, 8, 16, 32}[h.IntN(4)], BatchBytes: []int64{0, 0, 600}[h.IntN(3)], Pause: time.Nanosecond}
	if h.IntN(4) == 0 {
		config.Archive = h.TempDir()
	}
	result, err := h.cleaner(config).Clean(h.Context())
	require.NoError(h, err)
	before := len(h.events)
	h.events = slices.DeleteFunc(h.events, h.mayGo)
	h.deleted += before - len(h.events)

	var want, got pq.StringArray
	for _, e := range h.events {
		want = append(want, fmt.Sprintf("%s %t %d", e.id, e.sent, len(e.states)))
	}
	require.NoError(h, h.db.QueryRowContext(h.Context(), `
		select array_agg(concat_ws(' ', event_id, (r.position is not null)::text, (select count(*) from millrace.inbox i where i.event_id = o.event_id)))
		  from millrace.outbox o full join millrace.outbox_receipt r using (shard, position)`).Scan(&got))
	require.ElementsMatch(testkit.Promise(h), want, got, "id, whether it has a receipt, inbox rows")
	require.EqualValues(h, before-len(h.events), result.Deleted["outbox"])
}
