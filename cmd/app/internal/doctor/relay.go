package doctor

import (
	"cmp"
	"context"
	"database/sql"
	_ "embed"
	"errors"
	"fmt"
	"strings"
	"time"

	"github.com/google/uuid"
	"github.com/jackc/pgx/v5"
	"github.com/jackc/pgx/v5/pgconn"

	"github.com/millrace-go/millrace/internal/database/postgres"
)

//go:embed sql/relay_clusters.sql
var relayClustersSQL string

var relays = subject{
	names: []string{"outbox.relays", "outbox.leases"}, ofRelays: true,
	needs: postgresService,
	look: func(ctx context.Context, e *examination) ([]Check, error) {
		registered, err := e.reader.Relays(ctx)
		if err != nil {
			return nil, err
		}
		live, lagging := 0, []string{}
		shortest := time.Duration(0)
		for _, r := range registered {
			switch {
			case r.Live:
				if live++; live == 1 || r.LeaseRemaining < shortest {
					shortest = r.LeaseRemaining
				}
			case r.Shards > 0:
				lagging = append(lagging, r.Name+", ended "+rounded(-r.LeaseRemaining).String()+" ago")
			}
		}
		found := []Check{ok("outbox.relays", "live: %d, registered: %d", live, len(registered))}
		if live == 0 {
			found[0] = warning("outbox.relays", "no relay is running, so no event is sent. Start one with: millrace run")
		}
		clusters, err := postgres.Collect(ctx, e.DB, func(c *string) []any { return []any{c} }, e.sql(relayClustersSQL))
		if err != nil {
			return nil, err
		}
		if len(clusters) > 1 {
			found[0] = failed("outbox.relays", "the relays send to different Kafka clusters, and each event reaches only one: %s. Upgrade "+
				"all relays, and correct the brokers' address or give each cluster its own schema", strings.Join(clusters[:min(len(clusters), maxHolders)], ", "))
		}
		if err := e.otherCluster(ctx); err != nil {
			found[0] = failed("outbox.relays", "%s", err)
		}
		switch {
		case len(lagging) > 0 && live == 0:
			return append(found, failed("outbox.leases", "every relay has lost its lease (%s). Read their logs, then run: millrace run",
				strings.Join(lagging[:min(len(lagging), maxHolders)], "; "))), nil
		case len(lagging) > 0:
			return append(found, warning("outbox.leases", "relays with ended leases have shards that nobody has taken over (%s): start a relay, or see \"millrace relay status\"",
				strings.Join(lagging[:min(len(lagging), maxHolders)], "; "))), nil
		case live == 0:
			return append(found, ok("outbox.leases", "no relay has a lease")), nil
		}
		return append(found, ok("outbox.leases", "the shortest lease has %s left", rounded(shortest))), nil
	},
}

//go:embed sql/overlooked.sql
var overlookedSQL string

const parkedSQL = `select state, count(*), (extract(epoch from {{schema}}.clock() - min(created_at)) * 1000)::bigint from {{schema}}.outbox_parked group by state`

var shards = subject{
	names: []string{"outbox.shards", "outbox.suspects"}, ofRelays: true,
	needs: postgresService,
	look: func(ctx context.Context, e *examination) ([]Check, error) {
		registered, err := e.reader.Relays(ctx)
		if err != nil {
			return nil, err
		}
		live := map[string]bool{}
		for _, r := range registered {
			if r.Live {
				live[r.RelayID] = true
			}
		}
		all, err := e.reader.Shards(ctx)
		if err != nil {
			return nil, err
		}
		unowned, waiting, suspects, example := 0, int64(0), 0, ""
		for _, s := range all {
			waiting += s.Lag
			if !live[s.RelayID] {
				unowned++
			}
			if s.Suspect != "" {
				suspects, example = suspects+1, s.Suspect
			}
		}
		found := []Check{ok("outbox.shards", "%d, each with a live owner; waiting events (up to 1000 for each shard, without held topics): %d", len(all), waiting)}
		if unowned > 0 {
			found[0] = warning("outbox.shards", "%d of %d shards have no running relay; waiting events: %d. If no relay takes them within one lease, deploy your service, or start one with: millrace run", unowned, len(all), waiting)
		}
		if len(live) == 0 && waiting > 0 {
			found[0].Status = Failed
		}
		if suspects > 0 {
			return append(found, warning("outbox.suspects", "events suspected of crashing relays: %d, such as %s. Read the relays' logs, and see: millrace outbox show EVENT_ID", suspects, example)), nil
		}
		return append(found, ok("outbox.suspects", "no event is suspected of crashing relays")), nil
	},
}

// overlooked searches for events that the relay has missed, as the relay's safety sweep does.
var overlooked = subject{
	names: []string{"outbox.overlooked"},
	needs: postgresService,
	look: func(ctx context.Context, e *examination) ([]Check, error) {
		events, err := e.countOverlooked(ctx)
		if err != nil {
			return nil, err
		}
		if events > 0 {
			return []Check{warning("outbox.overlooked", "the relays have read past events that are neither sent nor parked (%d). A running relay finds them within relay.sweep_interval. If they stay, their rows were copied from another cluster", events)}, nil
		}
		return []Check{ok("outbox.overlooked", "none among the newest 1000 settled positions of each shard")}, nil
	},
}

func (e *examination) countOverlooked(ctx context.Context) (events int, err error) {
	// Rows are read in index order, even if the statistics expect few.
	ordered := postgres.Tx{ReadOnly: true, Planning: postgres.Uncompiled | postgres.NoBitmapScan | postgres.NoSort}
	err = ordered.Run(ctx, e.DB, func(tx *sql.Tx) error { return tx.QueryRowContext(ctx, e.sql(overlookedSQL)).Scan(&events) })
	return events, err
}

var held = subject{
	names: []string{"outbox.held", "outbox.paused"},
	needs: postgresService,
	look: func(ctx context.Context, e *examination) ([]Check, error) {
		topics, err := e.reader.Held(ctx)
		if err != nil {
			return nil, err
		}
		found := []Check{ok("outbox.held", "no topic")}
		var names []string
		for _, h := range topics {
			if h.Held && h.Reason != "paused" {
				names = append(names, fmt.Sprintf("%s (%s in %d shards, since %s): %s", h.Topic, h.Reason, h.Shards, h.Since.Format(time.RFC3339),
					cmp.Or(strings.Join(strings.Fields(h.LastError), " "), "the broker acknowledges nothing: check it, and read a relay's log")))
			}
		}
		if len(names) > 0 {
			found[0] = failed("outbox.held", "no events are sent to %s", strings.Join(names[:min(len(names), maxHolders)], "; and to "))
		}
		pauses, err := e.reader.Paused(ctx)
		if err != nil {
			return found, err
		}
		if len(pauses) > 0 {
			return append(found, warning("outbox.paused", "%d, such as %s, by %s. When the reason for a pause is gone, run: millrace outbox resume", len(pauses), pauses[0], pauses[0].Actor)), nil
		}
		return append(found, ok("outbox.paused", "nothing")), nil
	},
}

var parked = subject{
	names: []string{"outbox.quarantined", "outbox.retrying"}, ofRelays: true,
	needs: postgresService,
	look: func(ctx context.Context, e *examination) ([]Check, error) {
		count, oldest := map[string]int64{}, map[string]int64{}
		err := postgres.Each(ctx, e.DB, e.sql(parkedSQL), nil, func(scan postgres.Scan) error {
			var state string
			var events, age int64
			if err := scan(&state, &events, &age); err != nil {
				return err
			}
			count[state], oldest[state] = events, age
			return nil
		})
		if err != nil {
			return nil, err
		}
		found := []Check{ok("outbox.quarantined", "none"), ok("outbox.retrying", "none; scheduled: %d", count["scheduled"])}
		if n := count["quarantined"]; n > 0 {
			found[0] = failed("outbox.quarantined", "%d, the oldest for %s; blocked events: %d. Find the cause with \"millrace outbox list --state quarantined\", fix it, then run: millrace outbox retry EVENT_ID",
				n, rounded(milliseconds(oldest["quarantined"])), count["blocked"])
		}
		if n := count["retrying"]; n > 0 {
			found[1] = warning("outbox.retrying", "%d, the oldest for %s: the broker refuses them; see the last errors in \"millrace outbox list --state retrying\"", n, rounded(milliseconds(oldest["retrying"])))
		}
		return found, nil
	},
}

// maxChannel is how long a channel's name may be, in bytes.
const maxChannel = 63

//go:embed sql/wake_up.sql
var wakeUpSQL string

var wakeUp = subject{
	names: []string{"wake_up.trigger", "wake_up.listen"},
	needs: postgresService,
	look: func(ctx context.Context, e *examination) ([]Check, error) {
		trigger, err := e.trigger(ctx)
		if err != nil {
			return nil, err
		}
		listen, err := e.listen(ctx)
		if err != nil {
			listen = skipped("wake_up.listen", "%s", e.reason(ctx, err))
		}
		return []Check{trigger, listen}, nil
	},
}

func (e *examination) trigger(ctx context.Context) (Check, error) {
	const name = "wake_up.trigger"
	var enabled, ofTimers bool
	var preparable int
	if err := e.DB.QueryRowContext(ctx, wakeUpSQL, e.config.Schema).Scan(&enabled, &ofTimers, &preparable); err != nil {
		return Check{}, err
	}
	var remedies []string
	if enabled {
		remedies = append(remedies, "alter table "+e.schema()+".outbox disable trigger outbox_wake_up")
	}
	if ofTimers {
		remedies = append(remedies, "alter table "+e.schema()+".outbox_timer disable trigger outbox_wake_up")
	}
	switch {
	case preparable > 0 && remedies != nil:
		what := "wrote an event or set a timer"
		if !enabled {
			what = "set a timer"
		}
		return warning(name, "enabled, and max_prepared_transactions=%d: a transaction that %s can not be prepared. Set it to 0, or if writers prepare, run: %s",
			preparable, what, strings.Join(remedies, "; ")), nil
	case !enabled && e.config.DirectURL != "":
		return warning(name, "disabled, so relays find events only by polling. Unless you use PREPARE TRANSACTION, run: alter table %s.outbox enable trigger outbox_wake_up", e.schema()), nil
	case !enabled:
		return ok(name, "disabled; new events are found by polling"), nil
	}
	return ok(name, "enabled; max_prepared_transactions=0, so nothing needs it disabled"), nil
}

// listen checks that a notification arrives at the address where the relay listens.
func (e *examination) listen(ctx context.Context) (Check, error) {
	const name = "wake_up.listen"
	if e.config.DirectURL == "" {
		return skipped(name, "relay.wake_up is off: new events are found by polling. %s", ownSetting), nil
	}
	if !e.config.ListenElsewhere {
		// LISTEN through a pooler would leave a pooled server process listening, and no client could stop it.
		shared, err := e.pooled(ctx)
		if err != nil {
			return Check{}, err
		}
		if shared {
			return warning(name, "the relay cannot listen through a pooler in transaction mode: give the server's own address, or set MILLRACE_RELAY_WAKE_UP=false and poll"), nil
		}
	}
	conn, err := connectListener(ctx, e.config.DirectURL)
	if err != nil {
		return Check{}, err
	}
	defer conn.Close(context.WithoutCancel(ctx)) //nolint:errcheck // it has done what it was for
	channel := "outbox_wake_up_" + e.config.Schema
	channel = channel[:min(len(channel), maxChannel)]
	if _, err := conn.Exec(ctx, "listen "+pgx.Identifier{channel}.Sanitize()); err != nil {
		return Check{}, err
	}
	mark := "doctor " + uuid.NewString()
	if _, err := e.DB.ExecContext(ctx, "select pg_notify($1::text, $2::text)", channel, mark); err != nil {
		return Check{}, err
	}
	for {
		notification, err := conn.WaitForNotification(ctx)
		switch {
		case errors.Is(ctx.Err(), context.DeadlineExceeded):
			return warning(name, "no notification arrived within %s: give an address that leads to the server itself, or set MILLRACE_RELAY_WAKE_UP=false and poll", e.config.Timeout), nil
		case err != nil:
			return Check{}, err
		case notification.Payload == mark:
			return ok(name, "a notification arrives at this command's address. Doctor cannot see whether a relay in your program listens: "+
				"a forwarder without Outbox.DirectURL only polls"), nil
		}
	}
}

// connectListener connects as the relay does. The errors do not repeat the address: it may hold a password.
func connectListener(ctx context.Context, url string) (*pgx.Conn, error) {
	config, err := postgres.ParsePGX(url)
	if err != nil {
		return nil, errors.New("the listener cannot parse the address, or cannot read a file that it names")
	}
	config.DefaultQueryExecMode = pgx.QueryExecModeSimpleProtocol
	conn, err := pgx.ConnectConfig(ctx, config)
	if connecting, ok := errors.AsType[*pgconn.ConnectError](err); ok {
		return nil, fmt.Errorf("the listener does not connect: %w", postgres.ExplainLogin(url, connecting.Unwrap())) // without user and database
	}
	return conn, err
}
