//go:build gate

package main

import (
	"context"
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/millrace-go/millrace/internal/tools/testkit"
)

// "millrace dev" sets these variables, and runs no relay.
func TestTheServiceBillsItsOrdersUnderDev(t *testing.T) {
	brokers := map[string]string{"KAFKA_BROKER": testkit.StartKafka(t).Brokers()[0], "MILLRACE_BROKER": "postgres"}
	for variable, value := range brokers {
		t.Run(variable, func(t *testing.T) {
			db, dsn := testkit.MigratedDatabase(t)
			t.Setenv("DATABASE_URL", dsn)
			t.Setenv("MILLRACE_DEVELOP", "1")
			t.Setenv(variable, value)
			t.Setenv("LISTEN", "127.0.0.1:0")
			ctx, stop := context.WithCancel(t.Context())
			defer stop()
			const writeOrders = true
			ended := make(chan error, 1)
			go func() { ended <- run(ctx, writeOrders) }()

			billed := func() bool {
				return testkit.Scan[bool](t, db, "select exists (select from millrace.outbox where topic = 'example.invoices')")
			}
			testkit.Eventually(t, billed, time.Minute, 20*time.Millisecond, "an order is billed")
			stop()
			require.NoError(t, testkit.Receive(t, ended))
		})
	}
}
