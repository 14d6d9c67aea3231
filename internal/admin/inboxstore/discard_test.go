package inboxstore_test

import (
	"context"
	"database/sql"
	"fmt"
	"testing"

	"github.com/stretchr/testify/require"

	"github.com/millrace-go/millrace/admin/admintype"
	public "github.com/millrace-go/millrace/inbox"
	"github.com/millrace-go/millrace/internal/admin/confirmation"
	"github.com/millrace-go/millrace/internal/admin/inboxstore"
	"github.com/millrace-go/millrace/internal/inbox"
	"github.com/millrace-go/millrace/internal/tools/testkit"
	"github.com/millrace-go/millrace/migrations"
)

func state(t *testing.T, store *inboxstore.Store, id string) string {
	t.Helper()
	d, err := store.Show(t.Context(), "projection", id)
	require.NoError(t, err)
	return d.State
}

func TestDiscardingAParkedEventLetsTheNextOfItsKeyGo(t *testing.T) {
	t.Parallel()
	store, db := newStore(t)
	deadLetterMany(t, store, 16) // e-000, e-005, e-010 and e-015 share a key
	for _, statement := range []string{
		`update millrace.inbox set key_hash = sha256(record_key), sequence = nextval('millrace.inbox_sequence'), state = 'blocked' where event_id in ('e-005', 'e-010')`,
		`update millrace.inbox set key_hash = sha256(record_key), sequence = 0, state = 'parked', due_at = now() where event_id = 'e-000'`,
		`insert into millrace.inbox_key (consumer, topic, key_hash) select consumer, topic, key_hash from millrace.inbox where event_id = 'e-000'`,
	} {
		testkit.Exec(t, db, statement)
	}
	named := func(ids ...string) inboxstore.Operation {
		op := inboxstore.Operation{Events: []inbox.Ref{}}
		for _, id := range ids {
			op.Events = append(op.Events, inbox.Ref{Consumer: "projection", EventID: id})
		}
		return op
	}
	for state, want := range map[string]int{"parked": 1, "blocked": 2, "waiting": 3, "dead": 13} {
		page, err := store.List(t.Context(), admintype.Filter{State: state})
		require.NoError(t, err)
		require.Len(t, page, want)
	}
	_, err := store.List(t.Context(), admintype.Filter{State: "done"})
	require.ErrorContains(t, err, "State")
	groups, err := store.Groups(t.Context(), admintype.Filter{State: public.StateWaiting})
	require.NoError(t, err)
	var grouped int64
	for _, g := range groups {
		grouped += g.Count
	}
	require.EqualValues(t, 3, grouped)
	require.ErrorContains(t, admintype.ReplayRequest{Filter: admintype.Filter{State: "parked"}}.Validate(), "State")
	changes, err := store.Discard(t.Context(), named("e-000", "absent", "e-000"), operator)
	require.NoError(t, err)
	require.Len(t, changes, 2)
	require.Equal(t, "parked", changes[0].State)
	require.NoError(t, changes[0].Err)
	require.ErrorIs(t, changes[1].Err, inbox.ErrNotFound)
	require.Equal(t, []string{"discarded", "parked", "blocked"}, []string{state(t, store, "e-000"), state(t, store, "e-005"), state(t, store, "e-010")})

	_, err = store.Discard(t.Context(), named("e-010", "e-005"), operator)
	require.NoError(t, err)
	require.Zero(t, testkit.Scan[int](t, db, "select count(*) from millrace.inbox_key"), "nothing of the key is moved aside any more")
	changes, err = store.Discard(t.Context(), named("e-000"), operator)
	require.NoError(t, err)
	require.ErrorIs(t, changes[0].Err, inboxstore.ErrNotOpen)
	require.Equal(t, 3, testkit.Scan[int](t, db, "select count(*) from millrace.audit where action = 'inbox.discard'"))
	outcome, err := store.Once(t.Context(), paid("e-000"), inbox.Limits{}, func(context.Context, *sql.Tx) error { panic("handled") })
	require.NoError(t, err)
	require.Equal(t, inbox.Duplicate, outcome, "a discarded event never takes effect")
}

func TestBulkOperationsChangeWhatWasCountedOrNothing(t *testing.T) {
	t.Parallel()
	store, db := newStore(t)
	deadLetterMany(t, store, 12)
	op := inboxstore.Operation{DryRun: true}
	changes, err := store.Assign(t.Context(), "bob", op, operator)
	require.NoError(t, err)
	require.Len(t, changes, 12)
	oneIsGone := []inbox.Ref{changes[0].Ref, {Consumer: "projection", EventID: "absent"}}
	_, err = store.Assign(t.Context(), "bob", inboxstore.Operation{Events: oneIsGone, AllOrNone: true}, operator)
	require.ErrorIs(t, err, confirmation.ErrChanged)
	page, err := store.List(t.Context(), admintype.Filter{Owner: "bob"})
	require.NoError(t, err)
	require.Empty(t, page)
	_, err = store.Assign(t.Context(), "bob", inboxstore.Operation{AllOrNone: true}, operator)
	require.NoError(t, err)
	page, err = store.List(t.Context(), admintype.Filter{Owner: "bob"})
	require.NoError(t, err)
	require.Len(t, page, 12)
	_, err = store.Assign(t.Context(), "", inboxstore.Operation{Events: []inbox.Ref{{Consumer: "projection", EventID: "e-000"}}}, operator)
	require.NoError(t, err)
	require.Equal(t, 13, testkit.Scan[int](t, db, "select count(*) from millrace.audit where action = 'inbox.assign'"))
	_, err = store.Discard(t.Context(), inboxstore.Operation{}, inbox.By{})
	require.ErrorContains(t, err, "Reason")
}

func TestGroupsAreByConsumerTopicAndFingerprint(t *testing.T) {
	t.Parallel()
	store, db := newStore(t)
	for i := range 6 {
		e := paid(fmt.Sprintf("e-%d", i))
		_, err := store.Bury(t.Context(), e, inbox.Death{Class: inbox.ClassPermanent, LastError: fmt.Sprintf("order %d: no such currency", i)}, nil)
		require.NoError(t, err)
	}
	testkit.Exec(t, db, "update millrace.inbox set fingerprint = $1, owner = case when event_id < 'e-2' then 'ann' else 'bob' end where event_id < 'e-4'",
		inbox.Fingerprint(inbox.ClassPermanent, "order 1: no such currency"))
	testkit.Exec(t, db, "update millrace.inbox set fingerprint = null where event_id >= 'e-4'")
	groups, err := store.Groups(t.Context(), admintype.Filter{})
	require.NoError(t, err)
	require.Len(t, groups, 2)
	require.EqualValues(t, 4, groups[0].Count)
	require.Equal(t, []string{"ann, bob", "e-3", "order 3: no such currency"}, []string{groups[0].Owner, groups[0].Example, groups[0].LastError})
	require.Equal(t, inboxstore.NoFingerprint, groups[1].Fingerprint)
	for _, g := range groups {
		page, err := store.List(t.Context(), admintype.Filter{Consumer: g.Consumer, Topic: g.Topic, Fingerprint: g.Fingerprint})
		require.NoError(t, err)
		require.Len(t, page, int(g.Count))
	}
	page, err := store.List(t.Context(), admintype.Filter{Since: groups[1].Newest})
	require.NoError(t, err)
	require.Len(t, page, 1, "since its own time")
}

func TestRetryMakesOnlyIdleParkedEventsDue(t *testing.T) {
	t.Parallel()
	db, dsn := testkit.MigratedDatabase(t)
	store, err := inboxstore.NewStore(testkit.Open(t, "postgres", testkit.As(t, dsn, migrations.Operator)), inboxstore.Config{})
	require.NoError(t, err)
	testkit.Exec(t, db, `insert into millrace.inbox (consumer, event_id, state, topic, payload_hash, headers, due_at, sequence, attempts)
		select 'c', id, state, 'orders', '', '{}', case when state = 'parked' then now() + interval '1 day' end, sequence, attempts
		  from (values ('idle', 'parked', 1, 1), ('calling', 'parked', 2, 1), ('handled', 'parked', 3, 1), ('refilled', 'parked', -1, 0),
		               ('follower', 'blocked', 4, 0), ('dead', 'dead', 5, 1)) e(id, state, sequence, attempts);
		insert into millrace.inbox_call (consumer, event_id, deaths, lease_until) values ('c', 'calling', 0, 'infinity'), ('c', 'idle', 0, now())`)
	handler, err := db.BeginTx(t.Context(), nil)
	require.NoError(t, err)
	_, err = handler.ExecContext(t.Context(), "select from millrace.inbox where event_id = 'handled' for update")
	require.NoError(t, err)
	const due = "select coalesce(string_agg(event_id, ' '), '') from millrace.inbox where due_at <= now()"

	parked := admintype.Filter{State: inbox.StateParked}
	changes, err := store.Retry(t.Context(), inboxstore.Operation{Filter: parked, DryRun: true}, operator)
	require.NoError(t, err)
	require.Len(t, changes, 4)
	require.Empty(t, testkit.Scan[string](t, db, due))
	_, err = store.Retry(t.Context(), inboxstore.Operation{Filter: parked, AllOrNone: true}, operator)
	require.NoError(t, err)
	require.NoError(t, handler.Rollback())
	require.Equal(t, "idle", testkit.Scan[string](t, db, due))
	require.Equal(t, 4, testkit.Scan[int](t, db, "select count(*) from millrace.audit where action = 'inbox.retry'"))

	for _, dryRun := range []bool{true, false} {
		named := admintype.Selection{Events: []inbox.Ref{{Consumer: "c", EventID: "follower"}, {Consumer: "c", EventID: "dead"}}}
		changes, err = store.Retry(t.Context(), inboxstore.Operation{Selection: named, DryRun: dryRun}, operator)
		require.NoError(t, err)
		require.ErrorIs(t, changes[0].Err, inboxstore.ErrNotParked)
		require.ErrorIs(t, changes[1].Err, inboxstore.ErrNotParked)
	}
}

func TestEventsAreSelectedByTenantKeyAndType(t *testing.T) {
	t.Parallel()
	store, _ := newStore(t)
	for n, headers := range []map[string]string{
		{"tenant": `a"c,m{e}`, "event_type": "paid"}, {"tenant": `a"c,m{e}`, "name": "paid"}, {"tenant": `a"c,m{e}`}, {"tenant": "other", "event_type": "paid"},
	} {
		e := keyed(fmt.Sprint("e", n), "\xff\x00"+headers["tenant"])
		if e.Headers = headers; n%3 == 0 {
			park(t, store, e)
		} else {
			parkBehind(t, store, e)
		}
	}
	acme := admintype.Filter{State: public.StateWaiting, Tenant: `a"c,m{e}`}
	for filter, want := range map[admintype.Filter]int{
		acme: 3, {State: "waiting", Tenant: acme.Tenant, EventType: "paid"}: 2, {State: "waiting", Key: "\xff\x00other"}: 1, {State: "waiting", Tenant: "a"}: 0,
	} {
		page, err := store.List(t.Context(), filter)
		require.NoError(t, err)
		require.Len(t, page, want, "%+v", filter)
	}
	keys, err := store.Keys(t.Context(), admintype.Filter{})
	require.NoError(t, err)
	require.Len(t, keys, 2)
	require.Equal(t, []any{acme.Tenant, int64(3)}, []any{keys[0].Tenant, keys[0].Count})

	_, err = store.Discard(t.Context(), inboxstore.Operation{Filter: acme, AllOrNone: true}, operator)
	require.NoError(t, err)
	states(t, store, map[string]string{"e0": "discarded", "e1": "discarded", "e2": "discarded", "e3": "parked"})
}
