//go:build gate

package failover_test

import (
	"context"
	"database/sql"
	"sync"
	"testing"
	"time"

	"github.com/ThreeDotsLabs/watermill"
	"github.com/jackc/pgx/v5"
	"github.com/stretchr/testify/assert"

	"github.com/millrace-go/millrace/internal/tools/testkit"
	"github.com/millrace-go/millrace/outbox"
	"github.com/millrace-go/millrace/pgxtx"
)

func TestRefusedWritesCauseFewLoginsAndStillFollowTheName(t *testing.T) {
	t.Parallel()
	pair, ctx := leadingToAStandby(t), t.Context()
	type write func() error
	joinTx := func(db *sql.DB) write {
		return func() error { return outbox.JoinTx(ctx, db, place(watermill.NewUUID())) }
	}
	statement := func(db *sql.DB) write {
		return func() error {
			_, err := db.ExecContext(ctx, insertOrder, watermill.NewUUID())
			return err
		}
	}
	reconnecting := func(db *sql.DB) write {
		return func() error {
			if err := statement(db)(); !outbox.IsReadOnly(err) {
				return err
			}
			_ = outbox.Reconnect(ctx, db) // the next statement shows the result
			return statement(db)()
		}
	}
	ways := map[string]func(dsn string) write{
		"a statement on Open's pool": func(dsn string) write { return statement(open(t, dsn).DB()) },
		"JoinTx on Open's pool":      func(dsn string) write { return joinTx(open(t, dsn).DB()) },
		"JoinTx on lib/pq":           func(dsn string) write { return joinTx(testkit.Open(t, "postgres", dsn)) },
		"JoinTx on pgx":              func(dsn string) write { return joinTx(testkit.Open(t, "pgx", dsn)) },
		"JoinTx on a team's pool":    func(dsn string) write { return joinTx(pgxtx.OpenDB(cancellingPool(t, dsn))) },
		"Reconnect on lib/pq":        func(dsn string) write { return reconnecting(testkit.Open(t, "postgres", dsn)) },
		"Reconnect on a team's pool": func(dsn string) write { return reconnecting(pgxtx.OpenDB(cancellingPool(t, dsn))) },
		"pgxtx.Join": func(dsn string) write {
			pool := cancellingPool(t, dsn)
			return func() error {
				return pgxtx.Join(ctx, pool, func(ctx context.Context, tx pgx.Tx) error {
					_, err := tx.Exec(ctx, insertOrder, watermill.NewUUID())
					return err
				})
			}
		},
	}
	writes := map[string]write{}
	for name, way := range ways {
		proxy, dsn := testkit.NewProxy(t, pair.DSN)
		writes[name] = way(dsn)
		began, before := time.Now(), proxy.Connects()
		for range 60 {
			assert.True(t, outbox.IsReadOnly(writes[name]()), name)
		}
		rounds := 1 + int(time.Since(began)/(2*time.Second))
		assert.LessOrEqual(t, proxy.Connects()-before, 12*rounds, name)
	}

	pair.MoveName()
	var following sync.WaitGroup
	defer following.Wait()
	for name, write := range writes {
		following.Go(func() { assert.Eventually(t, func() bool { return write() == nil }, patience, tick, name) })
	}
}
