//go:build full

package unchanged_test

import (
	"strconv"
	"syscall"
	"testing"
	"time"

	wsql "github.com/ThreeDotsLabs/watermill-sql/v3/pkg/sql"
	"github.com/ThreeDotsLabs/watermill/message"
	"github.com/stretchr/testify/require"

	"github.com/millrace-go/millrace/internal/tools/testkit"
)

// It logs how many events each subscriber repeats. The kills are not on the borders of watermill-sql's batches.
func TestRepeatsAfterKills(t *testing.T) {
	t.Parallel()
	for name, stock := range map[string]bool{"Watermill": true, "NoTransaction": false} {
		t.Run(name, func(t *testing.T) {
			onBothBrokers(t, func(t *testing.T, s *service) {
				var want []string // watermill-sql's table takes only JSON
				for n := range 2000 {
					want = append(want, strconv.Quote("a-"+strconv.Itoa(n)))
				}
				if stock && s.config.Brokers == nil {
					s.writeToWatermillSQL(want)
				} else {
					s.backlog(want...)
				}
				order := replicaOrder{Instance: "one", Signal: syscall.SIGKILL, Work: 3 * time.Millisecond, Stock: stock}
				for _, order.At = range []string{want[525], want[1050], want[1575]} {
					_, ended := s.processWith(order)
					testkit.Await(t, ended, 3*patience, "the replica is killed")
				}
				order.At = ""
				s.processWith(order)
				s.eventually("all events are handled", func() bool {
					return testkit.Scan[int](t, s.db, "select count(distinct payload) from effect") == len(want)
				})
				effects := s.effects()
				t.Logf("%d events repeated in three kills", len(effects)-len(want))
				require.Equal(testkit.Promise(t), want, testkit.FirstCopies(effects))
			})
		})
	}
}

func (s *service) writeToWatermillSQL(payloads []string) {
	publisher, err := wsql.NewPublisher(s.db, wsql.PublisherConfig{SchemaAdapter: wsql.DefaultPostgreSQLSchema{}, AutoInitializeSchema: true}, nil)
	require.NoError(s.t, err)
	var messages []*message.Message
	for _, payload := range payloads {
		messages = append(messages, message.NewMessage(payload, []byte(payload)))
	}
	require.NoError(s.t, publisher.Publish(s.topic, messages...))
}
