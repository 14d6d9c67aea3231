//go:build gate

package pipeline_test

import (
	"testing"

	"github.com/ThreeDotsLabs/watermill"
	"github.com/ThreeDotsLabs/watermill/message"
	"github.com/stretchr/testify/require"

	"github.com/millrace-go/millrace/internal/tools/testkit"
	"github.com/millrace-go/millrace/middleware"
	"github.com/millrace-go/millrace/migrations"
	"github.com/millrace-go/millrace/pipeline"
)

func TestAHandlerThatPublishesThroughAPipelineOnAnotherDatabaseIsLogged(t *testing.T) {
	t.Parallel()
	for _, way := range []string{"Outbox", "Publisher", "returned"} {
		for _, apart := range []bool{true, false} {
			t.Run(way, func(t *testing.T) {
				t.Parallel()
				db, dsn := testkit.MigratedDatabase(t)
				m := newTeamOn(t, db, pipeline.Config{Broker: pipeline.Postgres})
				if apart {
					_, dsn = testkit.MigratedDatabase(t)
				}
				log := watermill.NewCaptureLogger()
				other, err := pipeline.New(testkit.Open(t, "postgres", testkit.As(t, dsn, migrations.Writer)), pipeline.Config{Broker: pipeline.Postgres}, log)
				require.NoError(t, err)
				t.Cleanup(func() { require.NoError(t, other.Close()) })
				publisher := map[string]message.Publisher{"Outbox": other.Outbox(), "Publisher": other.Publisher()}[way]
				chain := []message.HandlerMiddleware{m.p.Middleware}
				if publisher == nil {
					chain = []message.HandlerMiddleware{
						middleware.Dedup{DB: db, Outbox: other.Outbox(), OutboxTopic: "invoices"}.Middleware,
						func(message.HandlerFunc) message.HandlerFunc {
							return func(*message.Message) ([]*message.Message, error) {
								return []*message.Message{message.NewMessage(watermill.NewUUID(), nil)}, nil
							}
						},
					}
				}
				m.run(func(msg *message.Message) error {
					return publisher.Publish("invoices", message.NewMessageWithContext(msg.Context(), watermill.NewUUID(), nil))
				}, chain...)
				m.write("a", "b")
				m.await(m.rows, "a done, b done")
				if lines := loggedErrors(log); apart {
					require.Len(t, lines, 1)
					require.Contains(t, lines[0], "in the handler's transaction on database")
				} else {
					require.Empty(t, lines)
				}
			})
		}
	}
}
