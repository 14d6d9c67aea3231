package ledger_test

import (
	"context"
	"database/sql"
	"testing"

	"github.com/stretchr/testify/require"

	"github.com/millrace-go/millrace/event"
	"github.com/millrace-go/millrace/internal/reconciliation"
	"github.com/millrace-go/millrace/ledger"
	"github.com/millrace-go/millrace/outbox"
)

func TestAnEventIsWrittenForEachOperationThatHasNoneAndOnlyOnce(t *testing.T) {
	t.Parallel()
	s := newShop(t, 1)
	s.changes("o", 3, 2)
	s.settled()
	s.exec(`insert into operation (aggregate_id, version) values ('o0', 3), ('o1', 3)`) // without event
	s.exec(`delete from millrace.outbox where event_id = 'o2-v2'`)                      // whose record and receipt are there
	config := s.config()
	report := s.run(config)
	require.EqualValues(t, 3, report.Categories[ledger.NoIntent])

	calls := 0
	write := func(rename string) func(context.Context, *sql.Tx, ledger.Intent) error {
		return func(_ context.Context, tx *sql.Tx, i ledger.Intent) error {
			calls++
			publisher, err := outbox.NewPublisher(tx, outbox.PublisherConfig{}, nil)
			if err != nil {
				return err
			}
			id := i.EventID
			if id == "" || rename != "" {
				id = i.AggregateID + "-new" + rename
			}
			return publisher.Publish(s.topic, event.New("order.changed", []byte(`{"version":2}`), event.WithID(id),
				event.Aggregate(i.AggregateType, i.AggregateID, i.AggregateVersion)))
		}
	}
	request := ledger.IntendRequest{By: operator}
	_, err := s.ledger(config).Intend(t.Context(), request, func(context.Context, *sql.Tx, ledger.Intent) error { return nil })
	require.ErrorIs(t, err, reconciliation.ErrNotIntended)
	gone := request
	gone.OperationIDs = []string{value[string](s, `select id::text from operation where aggregate_id = 'o2' and version = 2`)}
	_, err = s.ledger(config).Intend(t.Context(), gone, write("2"))
	require.ErrorIs(t, err, reconciliation.ErrNotIntended, "it would take effect twice")
	require.Equal(t, 5, value[int](s, `select count(*) from millrace.outbox`), "nothing of that is written")
	calls = 0

	intended, err := s.ledger(config).Intend(t.Context(), request, write(""))
	require.NoError(t, err)
	require.Equal(t, ledger.IntendReport{RunID: report.RunID, Found: 3, Written: 3}, intended)
	intended, err = s.ledger(config).Intend(t.Context(), request, write(""))
	require.NoError(t, err)
	require.Equal(t, []int64{3, 0, 3}, []int64{intended.Found, intended.Written, intended.Present})
	require.Equal(t, 3, calls)
	require.Equal(t, 3, value[int](s, `select count(*) from millrace.audit where action = 'ledger.intend' and detail ->> 'event_id' is not null`))
	s.settled()
	report = s.run(config)
	require.Len(t, report.Anomalies, 1, "the receipt of the row that is gone")
	require.Equal(t, reconciliation.KindReceiptWithoutRow, report.Anomalies[0].Kind)

	gone.OperationIDs = []string{"unknown"}
	_, err = s.ledger(config).Intend(t.Context(), gone, write(""))
	require.ErrorIs(t, err, reconciliation.ErrNotFound)
}
