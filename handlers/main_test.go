package handlers_test

import (
	"context"
	"database/sql"
	"os"
	"testing"
	"time"

	"github.com/ThreeDotsLabs/watermill/message"
	_ "github.com/jackc/pgx/v5/stdlib"
	"go.uber.org/goleak"

	"github.com/millrace-go/millrace/event"
	"github.com/millrace-go/millrace/internal/tools/testkit"
	"github.com/millrace-go/millrace/middleware"
)

const (
	consumer = "order-projection"
	patience = time.Minute
)

func TestMain(m *testing.M) {
	if dsn := os.Getenv(crashDSN); dsn != "" {
		crash(dsn)
		return
	}
	goleak.VerifyTestMain(testkit.WithExamples(m, "example.deposits"))
}

// drivers runs the test on a migrated database through each driver.
func drivers(t *testing.T, test func(t *testing.T, db *sql.DB)) {
	for _, driver := range []string{"postgres", "pgx"} {
		t.Run(driver, func(t *testing.T) {
			_, dsn := testkit.MigratedDatabase(t)
			test(t, testkit.Open(t, driver, dsn))
		})
	}
}

// deliver is one delivery of the message to the handler under Dedup.
func deliver(db *sql.DB, handler message.NoPublishHandlerFunc, msg *message.Message) error {
	_, err := middleware.Dedup{DB: db, Consumer: consumer}.Middleware(func(msg *message.Message) ([]*message.Message, error) {
		return nil, handler(msg)
	})(msg)
	return err
}

// commit runs f in a transaction.
func commit(db *sql.DB, f func(ctx context.Context, tx *sql.Tx) error) error {
	tx, err := db.Begin()
	if err != nil {
		return err
	}
	defer tx.Rollback() //nolint:errcheck // after a commit there is nothing to roll back
	if err := f(context.Background(), tx); err != nil {
		return err
	}
	return tx.Commit()
}

func paid(id string, version int64) *message.Message {
	return event.New("order.paid", []byte(`{"order":"4711"}`), event.WithID(id), event.Aggregate("order", "4711", version))
}
