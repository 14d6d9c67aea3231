package health

import (
	"context"
	"slices"
	"time"

	"github.com/millrace-go/millrace/internal/admin/outboxstore"
	"github.com/millrace-go/millrace/internal/admin/reading"
	"github.com/millrace-go/millrace/internal/database/postgres"
)

func (s *Source) readRelays(ctx context.Context, f *Flow) (err error) {
	f.Relays, err = s.outbox.Relays(ctx)
	for _, relay := range f.Relays {
		if relay.Live {
			f.LiveRelays++
		}
	}
	return err
}

func (e *examination) relays(ctx context.Context) Result {
	clusters := e.rows(ctx, reading.Column[string], e.file("relay_clusters"))
	switch refusal := e.otherCluster(ctx); {
	case refusal != nil:
		return failed("%s", refusal)
	case len(clusters) > 1:
		return failed("the relays send to different Kafka clusters, and each event reaches only one: %s. Upgrade "+
			"all relays, and correct the brokers' address or give each cluster its own schema", some(clusters, ", "))
	case e.in.Flow.LiveRelays == 0:
		return warning("no relay is running, so no event is sent. Start one with: millrace %s", e.in.Flow.noRelay().Command)
	}
	return ok("live: %d, registered: %d", e.in.Flow.LiveRelays, len(e.in.Flow.Relays))
}

func (e *examination) leases(ctx context.Context) Result {
	var remaining []time.Duration
	var ended []string
	for _, r := range e.take(e.source.outbox.Relays(ctx)) {
		switch {
		case r.Live:
			remaining = append(remaining, r.LeaseRemaining)
		case r.Shards > 0:
			ended = append(ended, r.Name+", ended "+rounded(-r.LeaseRemaining).String()+" ago")
		}
	}
	switch {
	case ended != nil && remaining == nil:
		return failed("every relay has lost its lease (%s). Read their logs, then run: millrace run", some(ended, "; "))
	case ended != nil:
		return warning("relays with ended leases have shards that nobody has taken over (%s): start a relay, or see \"millrace relay status\"", some(ended, "; "))
	case remaining == nil:
		return ok("no relay has a lease")
	}
	return ok("the shortest lease has %s left", rounded(slices.Min(remaining)))
}

// ownership sums up the shards.
type ownership struct {
	shards, unowned int
	waiting         int64
	suspects        []string // event ids
	relayRuns       bool
}

func (e *examination) shards(ctx context.Context) (o ownership) {
	live := slices.DeleteFunc(e.take(e.source.outbox.Relays(ctx)), func(r outboxstore.RelayStatus) bool { return !r.Live })
	for _, s := range e.take(e.source.outbox.Shards(ctx)) {
		o.shards, o.waiting = o.shards+1, o.waiting+s.Lag
		if !slices.ContainsFunc(live, func(r outboxstore.RelayStatus) bool { return r.RelayID == s.RelayID }) {
			o.unowned++
		}
		if s.Suspect != "" {
			o.suspects = append(o.suspects, s.Suspect)
		}
	}
	o.relayRuns = len(live) > 0
	return o
}

func (o ownership) checkOwners() Result {
	if o.unowned == 0 {
		return ok("%d, each with a live owner; waiting events (up to 1000 for each shard, without held topics): %d", o.shards, o.waiting)
	}
	r := warning("%d of %d shards have no running relay; waiting events: %d. If no relay takes them within one lease, deploy your service, "+
		"or start one with: millrace run", o.unowned, o.shards, o.waiting)
	if !o.relayRuns && o.waiting > 0 {
		r.Status = Failed
	}
	return r
}

func (o ownership) checkSuspects() Result {
	if o.suspects != nil {
		return warning("events suspected of crashing relays: %d, such as %s. Read the relays' logs, and see: millrace outbox show EVENT_ID", len(o.suspects), o.suspects[0])
	}
	return ok("no event is suspected of crashing relays")
}

// overlooked searches for events that the relay has missed, as the relay's safety sweep does.
func (e *examination) overlooked(ctx context.Context) Result {
	const ordered = postgres.Uncompiled | postgres.NoBitmapScan | postgres.NoSort // in index order, even if the statistics expect few rows
	if count := e.take(postgres.CollectPlanned(ctx, e.DB, ordered, reading.Column[int], e.sql(e.file("overlooked")))); len(count) > 0 && count[0] > 0 {
		return warning("the relays have read past events that are neither sent nor parked (%d). A running relay finds them within relay.sweep_interval. If they stay, their rows were copied from another cluster", count[0])
	}
	return ok("none among the newest 1000 settled positions of each shard")
}

func (s *Source) readHeld(ctx context.Context, f *Flow) (err error) {
	f.Held, err = s.outbox.Held(ctx)
	return err
}

func (s *Source) readPauses(ctx context.Context, f *Flow) (err error) {
	f.Paused, err = s.outbox.Paused(ctx)
	return err
}

func (e *examination) paused(context.Context) Result {
	if pauses := e.in.Flow.Paused; len(pauses) > 0 {
		return warning("%d, such as %s, by %s. When the reason for a pause is gone, run: millrace outbox resume", len(pauses), pauses[0], pauses[0].Actor)
	}
	return ok("nothing")
}

const parkedSQL = `select state, count(*), (extract(epoch from {{schema}}.clock() - min(created_at)) * 1000)::bigint from {{schema}}.outbox_parked group by state`

// parking has the parked events of the outbox by their state.
type parking map[string]parkedEvents

type parkedEvents struct {
	state           string
	count, oldestMS int64
}

func (e *examination) parked(ctx context.Context) parking {
	all := parking{}
	for _, p := range e.rows(ctx, func(p *parkedEvents) []any { return []any{&p.state, &p.count, &p.oldestMS} }, parkedSQL) {
		all[p.state] = p
	}
	return all
}

func (all parking) checkQuarantined() Result {
	if p := all["quarantined"]; p.count > 0 {
		return failed("%d, the oldest for %s; blocked events: %d. Find the cause with \"millrace outbox list --state quarantined\", fix it, then run: millrace outbox retry EVENT_ID",
			p.count, rounded(milliseconds(p.oldestMS)), all["blocked"].count)
	}
	return ok("none")
}

func (all parking) checkRetrying() Result {
	if p := all["retrying"]; p.count > 0 {
		return warning("%d, the oldest for %s: the broker refuses them; see the last errors in \"millrace outbox list --state retrying\"", p.count, rounded(milliseconds(p.oldestMS)))
	}
	return ok("none; scheduled: %d", all["scheduled"].count)
}
