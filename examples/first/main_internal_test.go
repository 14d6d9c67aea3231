//go:build gate

package main

import (
	"os"
	"syscall"
	"testing"
	"time"

	"github.com/stretchr/testify/assert"
	"github.com/stretchr/testify/require"

	"github.com/millrace-go/millrace/internal/tools/testkit"
)

func TestTheFirstProgramBillsItsOrder(t *testing.T) {
	db, dsn := testkit.Database(t) // empty, because the program migrates
	t.Setenv("DATABASE_URL", dsn)
	t.Setenv("KAFKA_BROKER", testkit.Kafka(t)[0])
	t.Setenv("MILLRACE_DEVELOP", "1")
	ended := make(chan bool, 1)
	go func() {
		main()
		ended <- true
	}()

	ctx := t.Context()
	assert.EventuallyWithT(t, func(t *assert.CollectT) {
		var order string
		require.NoError(t, db.QueryRowContext(ctx, "select order_id from invoice").Scan(&order))
		require.Equal(t, "4711", order)
	}, time.Minute, 20*time.Millisecond)
	require.NoError(t, syscall.Kill(os.Getpid(), syscall.SIGINT))
	testkit.Receive(t, ended)
}
