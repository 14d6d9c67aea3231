package tables

import (
	"context"
	"database/sql"
	_ "embed"
	"encoding/json"
	"errors"
	"fmt"
	"strings"
	"time"

	"github.com/lib/pq"

	"github.com/millrace-go/millrace/internal/database/postgres"
	"github.com/millrace-go/millrace/outbox/internal/engine"
)

var (
	//go:embed sql/relay_register.sql
	registerSQL string
	//go:embed sql/relay_register_log.sql
	registerLogSQL string
	//go:embed sql/relay_renew.sql
	renewSQL string
	//go:embed sql/relay_leave.sql
	leaveSQL string
	//go:embed sql/claim.sql
	claimSQL string
	//go:embed sql/claim_lookup.sql
	claimLookupSQL string
	//go:embed sql/claim_highest.sql
	highestSQL string
	//go:embed sql/claim_lanes.sql
	claimLanesSQL string
)

const (
	// abandonSQL frees the shards that a leaving relay still has, at their stored frontiers. They have unanswered events, or were claimed
	// on another incarnation of the database. The relay has not crashed, so the next claim counts no takeover and finds no suspect.
	abandonSQL = `update {{schema}}.outbox_shard set relay_id = null, claim_id = null, suspect = null, suspect_tries = 0 where relay_id = $1::text::uuid`
	// announceSQL notifies the listening relays, unless the queue is half full: a full queue would fail the statement.
	announceSQL = `select pg_notify($1::text, $2::text) where pg_notification_queue_usage() < 0.5`

	endLeaseSQL = `update {{schema}}.outbox_relay set lease_until = {{schema}}.clock() where relay_id = $1::text::uuid and lease_until > {{schema}}.clock()`

	clusterSQL = `update {{schema}}.outbox_relay set cluster_id = $2::text where relay_id = $1::text::uuid`
)

// relayID is {{relay_id}}: a UUID of version 8 that sorts after the ids of earlier relays. Relays of all releases give a single shard to
// the lowest id, so a starting relay never takes it from a working one. The id has ffff, to follow the random ids of older releases,
// then the database's time in seconds and milliseconds, and then random bits.
const relayID = `(select concat('ffff', lpad(to_hex(ms / 1000), 8, '0'), '8', lpad(to_hex(ms % 1000), 3, '0'), right(gen_random_uuid()::text, 17))::uuid
  from (select (extract(epoch from {{schema}}.clock()) * 1000)::bigint as ms) now)`

// ErrLeaseLost means that the shards of this relay may belong to another relay.
var ErrLeaseLost = errors.New("outbox: lease lost")

// Register runs one relay's statements on its lease and its claims.
type Register struct {
	db      *sql.DB
	schema  string
	RelayID string
	Lease   time.Duration
	ToLog   bool // PostgreSQL is the broker
	Anchor  string
}

// Census is the state of relays and shards at a renewal.
type Census struct {
	Renewed bool
	Free    int // shards without a live owner
	Shards  int
	Relays  []RelayEntry
	Mine    []engine.Token
	Clock   time.Time // the database's
}

// Live returns the relays that have a lease, in the order of their ids.
func (c Census) Live() (live []RelayEntry) {
	for _, r := range c.Relays {
		if r.Live {
			live = append(live, r)
		}
	}
	return live
}

// RelayEntry is a relay in a Census.
type RelayEntry struct {
	ID    string `json:"id"`
	Live  bool   `json:"live"`
	Ahead bool   `json:"ahead"` // the lease ends later than a lease from now: some clock went backwards
	Lease int64  `json:"lease_ms"`
	Until string `json:"until"`

	Name      string `json:"name"`
	ClusterID string `json:"cluster_id"` // empty if unknown
}

// NewRegister returns the register as one relay sees it. Call Enter first.
func NewRegister(db *sql.DB, schema string, lease time.Duration) *Register {
	return &Register{db: db, schema: schema, Lease: lease}
}

// Enter registers the relay under a lease, and sets RelayID and Anchor.
func (r *Register) Enter(ctx context.Context, name string) error {
	statement := registerSQL
	if r.ToLog {
		statement = registerLogSQL
	}
	statement = strings.ReplaceAll(statement, "{{relay_id}}", relayID)
	err := postgres.QueryRow(ctx, r.db, loadSQL(statement, r.schema), name, r.Lease.Milliseconds()).Scan(&r.RelayID, &r.Anchor)
	if err != nil {
		return fmt.Errorf("register relay: %w", err)
	}
	return nil
}

// Renew extends the lease, unless it has ended. The shards of the relays in dead count as free.
func (r *Register) Renew(ctx context.Context, dead []string) (Census, error) {
	var c Census
	var relays, mine []byte
	var microseconds int64
	err := postgres.QueryRow(ctx, r.db, loadSQL(renewSQL, r.schema), r.RelayID, r.Lease.Milliseconds(), r.Anchor, pq.Array(dead)).
		Scan(&c.Renewed, &c.Free, &c.Shards, &relays, &mine, &microseconds)
	if err != nil {
		return Census{}, fmt.Errorf("renew lease: %w", err)
	}
	c.Clock = time.UnixMicro(microseconds)
	var own []struct {
		Shard        int16  `json:"shard"`
		ClaimID      string `json:"claim_id"`
		ClaimVersion int64  `json:"claim_version"`
	}
	if err := json.Unmarshal(relays, &c.Relays); err != nil {
		return Census{}, fmt.Errorf("renew lease: relays: %w", err)
	}
	if err := json.Unmarshal(mine, &own); err != nil {
		return Census{}, fmt.Errorf("renew lease: shards: %w", err)
	}
	for _, o := range own {
		c.Mine = append(c.Mine, engine.Token{Shard: o.Shard, ClaimID: o.ClaimID, ClaimVersion: o.ClaimVersion})
	}
	return c, nil
}

// EndLease ends the lease of another relay, and reports whether that relay had one.
func (r *Register) EndLease(ctx context.Context, id string) (had bool, err error) {
	ended, err := postgres.Affected(postgres.Exec(ctx, r.db, loadSQL(endLeaseSQL, r.schema), id))
	if err != nil {
		return false, fmt.Errorf("end a lease: %w", err)
	}
	return ended > 0, nil
}

// StoreCluster tells the other relays which cluster this one sends to.
func (r *Register) StoreCluster(ctx context.Context, id string) error {
	_, err := postgres.Exec(ctx, r.db, loadSQL(clusterSQL, r.schema), r.RelayID, id)
	return err
}

// Claim takes at most n free shards. Use a fresh claimID for each call.
func (r *Register) Claim(ctx context.Context, claimID string, n int, dead []string) ([]engine.Claimed, error) {
	got, err := r.query(ctx, loadSQL(claimSQL, r.schema), claimID, r.RelayID, claimID, n, pq.Array(dead), r.Anchor)
	if err != nil {
		return nil, fmt.Errorf("claim shards: %w", err)
	}
	return got, nil
}

// Lookup returns the shards of a claim whose answer was lost.
func (r *Register) Lookup(ctx context.Context, claimID string) ([]engine.Claimed, error) {
	got, err := r.query(ctx, loadSQL(claimLookupSQL, r.schema), claimID, r.RelayID, claimID)
	if err != nil {
		return nil, fmt.Errorf("look up claim: %w", err)
	}
	return got, nil
}

func (r *Register) query(ctx context.Context, query, claimID string, args ...any) ([]engine.Claimed, error) {
	rows, err := postgres.Query(ctx, r.db, query, args...)
	if err != nil {
		return nil, err
	}
	defer rows.Close()
	var got []engine.Claimed
	for rows.Next() {
		c := engine.Claimed{ClaimID: claimID}
		if err := rows.Scan(&c.Shard, &c.ClaimVersion, &c.Snapshot, &c.Position, &c.TakenOver, &c.Takeovers, &c.Suspect, &c.SuspectTries); err != nil {
			return nil, err
		}
		got = append(got, c)
	}
	return got, rows.Err()
}

// Inspect adds the progress, lanes and blocked keys that earlier owners left. It must run after the claim has committed, because
// the previous owner may have settled events between the claim's snapshot and its lock.
func (r *Register) Inspect(ctx context.Context, got []engine.Claimed) error {
	if len(got) == 0 {
		return nil
	}
	index := map[int16]*engine.Claimed{}
	var shards []int64
	for n := range got {
		index[got[n].Shard] = &got[n]
		shards = append(shards, int64(got[n].Shard))
	}
	err := postgres.Each(ctx, r.db, loadSQL(highestSQL, r.schema), []any{pq.Array(shards)}, func(scan postgres.Scan) error {
		var shard int16
		var away, highest int64
		if err := scan(&shard, &away, &highest); err != nil {
			return err
		}
		c := index[shard]
		c.ResumeTo = away
		if c.Takeovers >= engine.GuardAfter {
			c.ResumeTo = highest // the guard lasts until every event that an earlier owner could have had is read
		}
		return nil
	})
	if err == nil {
		err = postgres.Each(ctx, r.db, loadSQL(claimLanesSQL, r.schema), []any{pq.Array(shards)}, func(scan postgres.Scan) error {
			var l engine.LaneRow
			if err := scan(&l.Shard, &l.Topic, &l.Snapshot, &l.Position, &l.Held, &l.Reason, &l.Err, &l.Failures); err != nil {
				return err
			}
			index[l.Shard].Lanes = append(index[l.Shard].Lanes, l)
			return nil
		})
	}
	if err == nil {
		var keys []engine.KeyRow
		keys, err = readKeys(ctx, r.db, r.schema, shards)
		for _, k := range keys {
			index[k.Shard].Keys = append(index[k.Shard].Keys, k)
		}
	}
	if err != nil {
		return fmt.Errorf("claim shards: %w", err)
	}
	return nil
}

// Leave removes the relay from the register and frees the shards that it still has.
func (r *Register) Leave(ctx context.Context) error {
	_, freeErr := postgres.Exec(ctx, r.db, loadSQL(abandonSQL, r.schema), r.RelayID)
	_, leaveErr := postgres.Exec(ctx, r.db, loadSQL(leaveSQL, r.schema), r.RelayID) // this alone lets others take the shards over
	if err := errors.Join(freeErr, leaveErr); err != nil {
		return fmt.Errorf("leave register: %w", err)
	}
	return nil
}

// Announce notifies the relays that listen on the channel.
func (r *Register) Announce(ctx context.Context, channel, payload string) error {
	if _, err := postgres.Exec(ctx, r.db, loadSQL(announceSQL, r.schema), channel, payload); err != nil {
		return fmt.Errorf("announce free shards: %w", err)
	}
	return nil
}
