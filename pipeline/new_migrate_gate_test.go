//go:build gate

package pipeline_test

import (
	"testing"

	"github.com/ThreeDotsLabs/watermill/message"
	"github.com/stretchr/testify/require"

	"github.com/millrace-go/millrace/internal/tools/testkit"
	"github.com/millrace-go/millrace/pipeline"
)

func TestNewMigratesOnAPoolOfOne(t *testing.T) {
	t.Parallel()
	for _, driver := range []string{"postgres", "pgx"} {
		t.Run(driver, func(t *testing.T) {
			t.Parallel()
			_, dsn := testkit.Database(t)
			db := testkit.Open(t, driver, dsn)
			db.SetMaxOpenConns(1)
			p, err := pipeline.New(db, pipeline.Config{Broker: pipeline.Postgres, Migrate: true}, nil)
			require.NoError(t, err)
			require.NoError(t, p.Publisher().Publish("orders", message.NewMessage("a", nil)))
			require.NoError(t, p.Close())

			broker := newSharedClient()
			_, err = pipeline.New(db, pipeline.Config{Transport: broker.transport(), Migrate: true}, nil)
			require.ErrorContains(t, err, "PostgreSQL is the broker of this outbox: set Broker to pipeline.Postgres")
			require.Empty(t, broker.history())
			require.NoError(t, db.PingContext(t.Context()))
		})
	}
}
