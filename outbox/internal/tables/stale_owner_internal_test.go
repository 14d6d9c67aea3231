package tables

import (
	"context"
	"database/sql"
	"testing"
	"time"

	"github.com/google/uuid"
	"github.com/stretchr/testify/require"

	"github.com/millrace-go/millrace/internal/database/postgres"
	"github.com/millrace-go/millrace/internal/tools/testkit"
	"github.com/millrace-go/millrace/outbox/internal/engine"
)

func TestReceiptsUnderAnOldTokenAreNotWritten(t *testing.T) {
	t.Parallel()
	db := testkit.Migrated(t)
	insertEvents(t, db, 20)
	first := enterRelay(t, db)
	old := claimAll(t, first)
	second := enterRelay(t, db)
	now := claimAll(t, second, first.RelayID)
	require.Len(t, now, 64)

	progress := NewProgressStore(db, nil, postgres.DefaultSchema, first.Anchor)
	mine, err := progress.Receipts(t.Context(), items(t, db, old))
	require.NoError(t, err)
	require.Empty(t, mine)
	require.Zero(t, receiptCount(t, db))

	mine, err = progress.Receipts(t.Context(), items(t, db, now))
	require.NoError(t, err)
	require.NotEmpty(t, mine)
	require.Equal(t, 20, receiptCount(t, db))
	require.Equal(t, 2, testkit.Scan[int](t, db, `select min(claim_version) from millrace.outbox_receipt`))
}

// A stale owner's frontier must neither be stored nor given back: it may lie ahead of what the new owner has settled.
func TestFrontiersOfAStaleOwnerAreNotStored(t *testing.T) {
	t.Parallel()
	db := testkit.Migrated(t)
	first := enterRelay(t, db)
	old := claimAll(t, first)
	second := enterRelay(t, db)
	claimAll(t, second, first.RelayID)
	progress := NewProgressStore(db, nil, postgres.DefaultSchema, first.Anchor)
	var ahead []engine.TokenFrontier
	for _, s := range old {
		ahead = append(ahead, engine.TokenFrontier{Token: s.Token, Snapshot: "9:9:", Position: 99, Well: true})
	}
	require.NoError(t, progress.Store(t.Context(), ahead))
	require.NoError(t, progress.Release(t.Context(), ahead))
	require.Zero(t, testkit.Scan[int](t, db, `select max(frontier_position) from millrace.outbox_shard`))
	require.Equal(t, 64, testkit.Scan[int](t, db, `select count(*) from millrace.outbox_shard where relay_id = $1`, second.RelayID))
}

// The fence: a receipt that meets an uncommitted takeover waits for it, and then writes nothing.
func TestReceiptsThatMeetATakeoverInProgressAreNotWritten(t *testing.T) {
	t.Parallel()
	db := testkit.Migrated(t)
	insertEvents(t, db, 20)
	first := enterRelay(t, db)
	acked := items(t, db, claimAll(t, first))
	require.Empty(t, duringTakeover(t, db, first, func() (map[int16]bool, error) {
		return NewProgressStore(db, nil, postgres.DefaultSchema, first.Anchor).Receipts(context.Background(), acked)
	}))
	require.Zero(t, receiptCount(t, db))
}

// Parking needs the same fence as a receipt. A stale owner's row would withhold an event, or its whole key, from the new
// owner.
func TestEventsOfAStaleOwnerAreNotParked(t *testing.T) {
	t.Parallel()
	db := testkit.Migrated(t)
	insertEvents(t, db, 20)
	first := enterRelay(t, db)
	old := claimAll(t, first)
	second := enterRelay(t, db)
	now := claimAll(t, second, first.RelayID)

	park := func(shards map[int16]*engine.Shard) map[int16]bool {
		mine, err := quarantine(db, first, items(t, db, shards))
		require.NoError(t, err)
		return mine
	}
	require.Empty(t, park(old))
	require.Zero(t, testkit.Scan[int](t, db, `select count(*) from millrace.outbox_parked`))
	require.NotEmpty(t, park(now))
	require.Equal(t, 20, testkit.Scan[int](t, db, `select count(*) from millrace.outbox_parked`))
}

// The relay must use the token that its claim returned. A token that is read later may belong to a successor, and would let
// the stale relay through the fence.
func TestAClaimIsHeldUnderItsOwnTokenWhoeverTookOverSince(t *testing.T) {
	t.Parallel()
	db := testkit.Migrated(t)
	insertEvents(t, db, 20)
	first, second := enterRelay(t, db), enterRelay(t, db)
	got, err := first.Claim(t.Context(), uuid.NewString(), 1000, nil)
	require.NoError(t, err)
	claimAll(t, second, first.RelayID)
	require.NoError(t, first.Inspect(t.Context(), got))
	stale := engine.New(engine.Config{}, -1)
	for _, c := range got {
		stale.Adopt(c)
	}
	mine, err := NewProgressStore(db, nil, postgres.DefaultSchema, first.Anchor).Receipts(t.Context(), items(t, db, stale.Shards))
	require.NoError(t, err)
	require.Empty(t, mine)
	require.Zero(t, receiptCount(t, db))
}

// Leases are checked against the database's clock, so they must be written with that clock.
func TestALeaseIsWrittenByTheDatabasesClock(t *testing.T) {
	t.Parallel()
	for _, shift := range []string{"1 hour", "-1 hour"} {
		db := testkit.Migrated(t)
		testkit.Exec(t, db, `create or replace function millrace.clock() returns timestamptz language sql volatile as
			'select clock_timestamp() + interval ''`+shift+`'''`)
		r := enterRelay(t, db)
		for range 2 {
			c, err := r.Renew(t.Context(), []string{})
			require.NoError(t, err)
			require.True(t, c.Renewed)
			require.True(t, testkit.Scan[bool](t, db, `select lease_until between millrace.clock() and millrace.clock() + interval '1 minute' from millrace.outbox_relay`))
		}
	}
}

// The other way round: a takeover skips the shards of receipts that are being written.
func TestTakeoverPassesOverShardsThatAreBeingSettled(t *testing.T) {
	t.Parallel()
	db := testkit.Migrated(t)
	first := enterRelay(t, db)
	claimAll(t, first)
	tx, err := db.BeginTx(t.Context(), nil)
	require.NoError(t, err)
	testkit.Exec(t, tx, `select from millrace.outbox_shard where shard < 10 for key share`)
	second := enterRelay(t, db)
	require.Len(t, claimAll(t, second, first.RelayID), 54)
	require.NoError(t, tx.Commit())
	require.Len(t, claimAll(t, second, first.RelayID), 10)
}

// Two relays claim at once, and neither may take the other's shards. A row that looked free may have an owner by the
// time it is locked.
func TestClaimDoesNotTakeWhatWasClaimedWhileItWasOnItsWay(t *testing.T) {
	t.Parallel()
	for name, prepare := range map[string]func(t *testing.T, db *sql.DB){
		"free shards": func(*testing.T, *sql.DB) {},
		"shards of a dead relay": func(t *testing.T, db *sql.DB) {
			r := enterRelay(t, db)
			claimAll(t, r)
			testkit.Exec(t, db, `update millrace.outbox_relay set lease_until = clock_timestamp() - interval '1 s' where relay_id = $1`, r.RelayID)
		},
	} {
		t.Run(name, func(t *testing.T) {
			db := testkit.Migrated(t)
			prepare(t, db)
			slow, quick := enterRelay(t, db), enterRelay(t, db)
			// The slow one takes its snapshot and stops at the clock, before it locks any shard.
			barrier, err := db.Conn(t.Context())
			require.NoError(t, err)
			defer barrier.Close()
			testkit.Exec(t, barrier, `select pg_advisory_lock(7)`)
			testkit.Exec(t, db, `create or replace function millrace.clock() returns timestamptz language plpgsql volatile as $$ begin
				if current_setting('application_name') = 'slow' then perform pg_advisory_xact_lock_shared(7); end if;
				return clock_timestamp(); end $$`)
			conn, err := db.Conn(t.Context())
			require.NoError(t, err)
			defer conn.Close()
			testkit.Exec(t, conn, `set application_name = 'slow'`)
			taken := make(chan int64, 1)
			go func() {
				result, err := conn.ExecContext(context.Background(), loadSQL(claimSQL, postgres.DefaultSchema), slow.RelayID, uuid.NewString(), 1000, `{}`, slow.Anchor)
				if err != nil {
					taken <- -1
					return
				}
				n, _ := result.RowsAffected()
				taken <- n
			}()
			testkit.AwaitLocks(t, db, 1)
			require.Len(t, claimAll(t, quick), 64)
			testkit.Exec(t, barrier, `select pg_advisory_unlock(7)`)
			require.Zero(t, <-taken)
			require.Equal(t, 64, testkit.Scan[int](t, db, `select count(*) from millrace.outbox_shard where relay_id = $1`, quick.RelayID))
		})
	}
}

// Whether a receipt was committed may stay unknown: it is written again.
func TestReceiptsWrittenTwiceAreHarmless(t *testing.T) {
	t.Parallel()
	db := testkit.Migrated(t)
	insertEvents(t, db, 20)
	r := enterRelay(t, db)
	acked := items(t, db, claimAll(t, r))
	progress := NewProgressStore(db, nil, postgres.DefaultSchema, r.Anchor)
	for range 2 {
		mine, err := progress.Receipts(t.Context(), acked)
		require.NoError(t, err)
		require.NotEmpty(t, mine)
		testEngine().Unsettle(acked) // the answer was lost
	}
	require.Equal(t, 20, receiptCount(t, db))
}

func TestReceiptIsNotWrittenForAnotherEventAtThePosition(t *testing.T) {
	t.Parallel()
	db := testkit.Migrated(t)
	insertEvents(t, db, 2)
	r := enterRelay(t, db)
	acked := items(t, db, claimAll(t, r))
	testkit.Exec(t, db, `update millrace.outbox set event_id = 'another' where event_id = 'id-2'`)
	mine, err := NewProgressStore(db, nil, postgres.DefaultSchema, r.Anchor).Receipts(t.Context(), acked)
	require.NoError(t, err)
	require.NotEmpty(t, mine)
	require.Equal(t, 1, receiptCount(t, db))
	require.Equal(t, "id-1", testkit.Scan[string](t, db, `select event_id from millrace.outbox_receipt join millrace.outbox using (shard, position)`))
}

func TestNothingWorksUnderAnotherIncarnation(t *testing.T) {
	t.Parallel()
	db := testkit.Migrated(t)
	insertEvents(t, db, 20)
	r := enterRelay(t, db)
	shards := claimAll(t, r)
	acked := items(t, db, shards)
	progress := NewProgressStore(db, nil, postgres.DefaultSchema, r.Anchor)
	promote(t, db)

	_, err := NewReader(db, nil, postgres.DefaultSchema, r.Anchor).read(t.Context(), plan(shards, 10))
	require.ErrorIs(t, err, ErrAnchor)
	require.ErrorIs(t, NewReader(db, nil, postgres.DefaultSchema, r.Anchor).AwaitStandby(t.Context()), ErrAnchor)
	mine, err := progress.Receipts(t.Context(), acked)
	require.NoError(t, err)
	require.Empty(t, mine)
	require.Zero(t, receiptCount(t, db))
	mine, err = quarantine(db, r, acked)
	require.NoError(t, err)
	require.Empty(t, mine)
	require.Zero(t, testkit.Scan[int](t, db, `select count(*) from millrace.outbox_parked`))
	held := []engine.LaneRow{{Token: shards[0].Token, Topic: "orders", Snapshot: "9:9:", Position: 99, Held: true, Reason: engine.HoldStalled}}
	require.NoError(t, NewLaneStore(db, postgres.DefaultSchema, r.Anchor).Write(t.Context(), held, nil))
	require.Zero(t, testkit.Scan[int](t, db, `select count(*) from millrace.outbox_lane`))
	ahead := []engine.TokenFrontier{{Token: shards[0].Token, Snapshot: "9:9:", Position: 99, Well: true}}
	require.NoError(t, progress.Store(t.Context(), ahead))
	require.NoError(t, progress.Release(t.Context(), ahead))
	require.Zero(t, testkit.Scan[int](t, db, `select max(frontier_position) from millrace.outbox_shard`))
	require.Equal(t, 64, testkit.Scan[int](t, db, `select count(relay_id) from millrace.outbox_shard`))
	c, err := r.Renew(t.Context(), []string{})
	require.NoError(t, err)
	require.False(t, c.Renewed)
	other := &Register{db: db, schema: postgres.DefaultSchema, RelayID: r.RelayID, Lease: time.Minute, Anchor: r.Anchor}
	got, err := other.Claim(t.Context(), uuid.NewString(), 1000, []string{r.RelayID})
	require.NoError(t, err)
	require.Empty(t, got)
}

// The old owner's read lacks the events that the new owner has parked. Their followers would overtake them.
func TestReadsUnderAnOldTokenBringNothing(t *testing.T) {
	t.Parallel()
	db := testkit.Migrated(t)
	insertEvents(t, db, 20)
	first := enterRelay(t, db)
	e := engine.New(engine.Config{MaxUnsettled: 1000, MaxUnsettledBytes: 1 << 20}, -1)
	claimed, err := first.Claim(t.Context(), uuid.NewString(), 1000, []string{})
	require.NoError(t, err)
	require.NoError(t, first.Inspect(t.Context(), claimed))
	for _, c := range claimed {
		e.Adopt(c)
	}
	p, ok := e.PlanRead()
	require.True(t, ok)
	r, err := NewReader(db, nil, postgres.DefaultSchema, first.Anchor).read(t.Context(), p)
	require.NoError(t, err)
	require.Len(t, r.Items, 20)
	lost, _ := e.TakenOver(p, r)
	require.Empty(t, lost, "it is its own")

	claimAll(t, enterRelay(t, db), first.RelayID)
	r, err = NewReader(db, nil, postgres.DefaultSchema, first.Anchor).read(t.Context(), p)
	require.NoError(t, err)
	lost, _ = e.TakenOver(p, r)
	require.Len(t, lost, 64)
	e.Take(p, r)
	require.Zero(t, e.Rows)
}

// A position may have come to mean another event since it was read, and that one was never refused.
func TestNoRowIsParkedForAnotherEventAtThePosition(t *testing.T) {
	t.Parallel()
	db := testkit.Migrated(t)
	insertEvents(t, db, 2)
	r := enterRelay(t, db)
	refused := items(t, db, claimAll(t, r))
	testkit.Exec(t, db, `update millrace.outbox set event_id = 'another' where event_id = 'id-2'`)
	mine, err := quarantine(db, r, refused)
	require.NoError(t, err)
	require.NotEmpty(t, mine)
	require.Equal(t, 1, testkit.Scan[int](t, db, `select count(*) from millrace.outbox_parked`))
	require.Equal(t, "id-1", testkit.Scan[string](t, db, `select event_id from millrace.outbox_parked`))
}

// Whether rows were committed may stay unknown: they are written again.
func TestRowsParkedTwiceAreHarmless(t *testing.T) {
	t.Parallel()
	db := testkit.Migrated(t)
	insertEvents(t, db, 20)
	r := enterRelay(t, db)
	refused := items(t, db, claimAll(t, r))
	for range 2 {
		mine, err := quarantine(db, r, refused)
		require.NoError(t, err)
		require.NotEmpty(t, mine)
	}
	require.Equal(t, 20, testkit.Scan[int](t, db, `select count(*) from millrace.outbox_parked where attempts = 1`))
}

// A replaced owner's parked rows would block its successor's events, and its lanes would cause events to be skipped.
func TestRowsAndLanesThatMeetATakeoverInProgressAreNotWritten(t *testing.T) {
	t.Parallel()
	t.Run("parked rows", func(t *testing.T) {
		db := testkit.Migrated(t)
		insertEvents(t, db, 20)
		first := enterRelay(t, db)
		refused := items(t, db, claimAll(t, first))
		require.Empty(t, duringTakeover(t, db, first, func() (map[int16]bool, error) { return quarantine(db, first, refused) }))
		require.Zero(t, testkit.Scan[int](t, db, `select count(*) from millrace.outbox_parked`))
	})
	for _, name := range []string{"lanes saved", "lanes dropped"} {
		t.Run(name, func(t *testing.T) {
			db := testkit.Migrated(t)
			first := enterRelay(t, db)
			shards := claimAll(t, first)
			lanes := NewLaneStore(db, postgres.DefaultSchema, first.Anchor)
			before := []engine.LaneRow{{Token: shards[0].Token, Topic: "orders", Snapshot: "9:9:", Position: 9, Reason: engine.HoldStalled}}
			require.NoError(t, lanes.Write(t.Context(), before, nil))
			duringTakeover(t, db, first, func() (map[int16]bool, error) {
				if name == "lanes dropped" {
					return nil, lanes.Write(context.Background(), nil, before)
				}
				after := []engine.LaneRow{{Token: shards[0].Token, Topic: "orders", Snapshot: "9:9:", Position: 99, Reason: engine.HoldStalled}}
				return nil, lanes.Write(context.Background(), after, nil)
			})
			require.Equal(t, 9, testkit.Scan[int](t, db, `select frontier_position from millrace.outbox_lane`))
		})
	}
}
