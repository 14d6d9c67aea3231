//go:build gate

package move_test

import (
	"context"
	"net/url"
	"os"
	"strings"
	"testing"

	"github.com/ThreeDotsLabs/watermill"
	"github.com/stretchr/testify/require"

	cqrspgxafter "github.com/millrace-go/millrace/examples/move/cqrs-pgx/after"
	cqrspgxbefore "github.com/millrace-go/millrace/examples/move/cqrs-pgx/before"
	cqrspqafter "github.com/millrace-go/millrace/examples/move/cqrs-pq/after"
	cqrspqbefore "github.com/millrace-go/millrace/examples/move/cqrs-pq/before"
	pgxafter "github.com/millrace-go/millrace/examples/move/forwarder-pgx/after"
	pgxbefore "github.com/millrace-go/millrace/examples/move/forwarder-pgx/before"
	pqafter "github.com/millrace-go/millrace/examples/move/forwarder-pq/after"
	pqbefore "github.com/millrace-go/millrace/examples/move/forwarder-pq/before"
	"github.com/millrace-go/millrace/internal/tools/testkit"
)

type program func(ctx context.Context, databaseURL string, brokers []string, topic string, orders []string, logger watermill.LoggerAdapter) error

func TestAProgramMovesWithAtMostTenAddedLines(t *testing.T) {
	// The subscriber of watermill-sql v3 waits for every open transaction of its server, including those of other tests.
	quiet := testkit.StartPostgres(t).DSN()
	plain := []string{"a", "b"}
	buses := []string{`shop.orderPlaced{"Order":"a"}`, `shop.shipOrder{"Order":"a"}`, `shop.orderPlaced{"Order":"b"}`, `shop.shipOrder{"Order":"b"}`}
	for _, c := range []struct {
		folder        string
		before, after program
		expected      []string
	}{
		{"forwarder-pq", pqbefore.Run, pqafter.Run, plain},
		{"forwarder-pgx", pgxbefore.Run, pgxafter.Run, plain},
		{"cqrs-pq", cqrspqbefore.Run, cqrspqafter.Run, buses},
		{"cqrs-pgx", cqrspgxbefore.Run, cqrspgxafter.Run, buses},
	} {
		t.Run(c.folder, func(t *testing.T) {
			t.Parallel()
			before, after := source(t, c.folder+"/before"), source(t, c.folder+"/after")
			require.NotContains(t, before, "millrace")
			require.Contains(t, after, "forwarder.NewPublisher(")
			added := addedLines(before, after)
			t.Logf("%d lines added or changed", added)
			require.Positive(t, added)
			require.LessOrEqual(t, added, 10)

			own, err := url.Parse(quiet)
			require.NoError(t, err)
			own.Path = c.folder
			_, err = testkit.Open(t, "postgres", quiet).Exec(`create database "` + c.folder + `"`)
			require.NoError(t, err)
			_, migrated := testkit.MigratedDatabase(t)
			require.ElementsMatch(t, c.expected, forwarded(t, own.String(), c.before, len(c.expected)))
			require.ElementsMatch(testkit.Promise(t), c.expected, forwarded(t, migrated, c.after, len(c.expected)))
		})
	}
}

func source(t *testing.T, folder string) string {
	t.Helper()
	text, err := os.ReadFile("../../examples/move/" + folder + "/shop.go")
	require.NoError(t, err)
	return string(text)
}

// addedLines counts the lines that a shortest diff marks with "+", including imports and empty lines.
func addedLines(before, after string) int {
	lines := strings.Split(after, "\n")
	common := make([]int, len(lines)+1) // the longest common subsequence with each prefix of lines
	for old := range strings.SplitSeq(before, "\n") {
		next := make([]int, len(common))
		for i, line := range lines {
			if next[i+1] = max(next[i], common[i+1]); line == old {
				next[i+1] = common[i] + 1
			}
		}
		common = next
	}
	return len(lines) - common[len(lines)]
}

// forwarded runs a program until its topic has n records, and returns their names and values. The second order is rolled back
// after it has published.
func forwarded(t *testing.T, dsn string, run program, n int) (records []string) {
	t.Helper()
	_, err := testkit.Open(t, "postgres", dsn).Exec("create table orders (id text primary key)")
	require.NoError(t, err)
	brokers, topic := testkit.Kafka(t), testkit.Topic(t, 1)
	stop := start(t, func(ctx context.Context) error {
		return run(ctx, dsn, brokers, topic, []string{"a", "a", "b"}, watermill.NopLogger{})
	})
	awaitRecords(t, topic, n)
	stop()
	for _, record := range testkit.ReadTopic(t, topic) {
		name := ""
		for _, header := range record.Headers {
			if header.Key == "name" {
				name = string(header.Value)
			}
		}
		records = append(records, name+string(record.Value))
	}
	return records
}
