package ledger_test

import (
	"context"
	"testing"
	"time"

	"github.com/ThreeDotsLabs/watermill/message"
	"github.com/stretchr/testify/require"

	"github.com/millrace-go/millrace/admin"
	"github.com/millrace-go/millrace/event"
	"github.com/millrace-go/millrace/internal/tools/testkit"
	"github.com/millrace-go/millrace/ledger"
	"github.com/millrace-go/millrace/migrations"
)

// passed lists the passed events of a report, each with the event that has passed it.
func passed(report admin.RepairReport) (list []string) {
	for _, e := range report.PassedEvents {
		list = append(list, e.EventID+" "+e.Detail)
	}
	return list
}

func TestARepairLeavesOutEventsThatANewerOneHasPassed(t *testing.T) {
	t.Parallel()
	testkit.AsInReadme(t)
	s := newShop(t, 1)
	keyless := func(id string) {
		s.exec(`insert into millrace.outbox (event_id, topic, payload) values ($1, $2, '')`, id, s.topic)
	}
	s.changes("price", 1, 2)
	s.changes("payment", 1, 2)
	keyless("keyless")
	s.relay()
	s.wipe(partitionIs(0))
	s.change("price0", 3)
	keyless("later")
	s.exec(`insert into millrace.outbox (event_id, topic, partition_key, payload)
		select 'elsewhere', $1, partition_key, '' from millrace.outbox where event_id = 'payment0-v1'`, testkit.Topic(t, 1))
	s.relay()
	s.change("payment0", 3) // it is unsent, so it has passed nothing
	s.run(s.bare())

	want := []string{"price0-v1 passed by price0-v3", "price0-v2 passed by price0-v3"}
	plan, err := remediesOf(s.ledgerAs(migrations.Operator)).PlanRepair(t.Context(), repairRequest{})
	require.NoError(t, err)
	require.Equal(t, want, passed(plan))
	require.Equal(t, []int64{5, 3, 2, 2}, []int64{plan.Found, plan.Count, plan.Skipped, plan.Passed})

	l, request := remediesOf(s.ledgerAs(migrations.Reconcile)), repairRequest{By: operator, PerSecond: 1e6}
	report, err := l.Repair(t.Context(), s.publisher(), request)
	require.ErrorIs(t, err, admin.ErrPassed)
	require.Equal(testkit.Promise(t), []string{"keyless", "payment0-v1", "payment0-v2"}, sent(report))
	require.Equal(t, want, passed(report))
	require.Equal(t, []string{"price0-v1", "price0-v2"}, missing(s.run(s.bare())))

	request.EventIDs = []string{"price0-v1"}
	_, err = l.Repair(t.Context(), s.publisher(), request)
	require.ErrorIs(t, err, admin.ErrPassed, "a name is no override")
	require.Equal(t, []string{"price0-v1", "price0-v2"}, sent(s.repair(s.bare(), repairRequest{Override: true})))
	require.Equal(t, 1, value[int](s, `select count(*) from millrace.audit where detail @> '{"override": true}'`))
	require.Empty(t, missing(s.run(s.bare())))
}

func TestOnlyAnEventThatIsNewerAndWasSentLaterPasses(t *testing.T) {
	t.Parallel()
	for name, c := range map[string]struct {
		first, second receipted
		resent        string
		want          []string
	}{
		"an ordinary event":                {receipted{offset: 1, at: 1000}, receipted{offset: 2, at: 5000}, "second", []string{"first passed by second"}},
		"a scheduled event":                {receipted{offset: 1, at: 1000}, receipted{due: 4000, offset: 2, at: 5000}, "second", []string{"first passed by second"}},
		"the lost event was due last":      {receipted{due: 4000, offset: 2, at: 5000}, receipted{offset: 1, at: 1000}, "second", nil},
		"an older event that was due last": {receipted{due: 4000, offset: 2, at: 5000}, receipted{offset: 1, at: 1000}, "first", nil},
	} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			s := newShop(t, 1)
			c.first.id, c.second.id = "first", "second"
			s.writeReceipted(c.first, c.second)
			s.run(s.bare())
			s.repair(s.bare(), repairRequest{EventIDs: []string{c.resent}})
			plan, err := remediesOf(s.ledger(s.bare())).PlanRepair(t.Context(), repairRequest{})
			require.NoError(t, err)
			require.Equal(t, c.want, passed(plan))
		})
	}
}

// interleaving is a publisher that calls before ahead of each send.
type interleaving struct {
	ledger.Publisher
	before func()
}

func (p interleaving) Produce(ctx context.Context, topic string, generation uint64, messages []*message.Message, onResult func(int, event.Receipt, error)) {
	p.before()
	p.Publisher.Produce(ctx, topic, generation, messages, onResult)
}

func TestAnEventThatIsPassedDuringTheRepairIsLeftOut(t *testing.T) {
	t.Parallel()
	s := newShop(t, 1)
	s.writeReceipted(receipted{id: "first", offset: 1, at: 1000}, receipted{id: "second", offset: 2, at: 2000})
	s.run(s.bare())
	const recheckPause = 10 // as in package admin
	began := time.Now()
	publisher := interleaving{s.publisher(), func() {
		slowSend := time.After(recheckPause * time.Since(began)) // it outlasts the pause after any search so far
		s.writeReceipted(receipted{id: "newer", at: 3000})
		<-slowSend
	}}
	report, err := remediesOf(s.ledger(s.bare())).Repair(t.Context(), publisher, repairRequest{By: operator, PerSecond: 1e6})
	require.ErrorIs(t, err, admin.ErrPassed)
	require.Equal(t, []string{"first"}, sent(report))
	require.Equal(t, []string{"second passed by newer"}, passed(report))
}
