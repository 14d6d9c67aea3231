//go:build full

package millracetest_test

import (
	"fmt"
	"os"
	"os/exec"
	"path/filepath"
	"strings"
	"testing"
	"time"

	"github.com/ThreeDotsLabs/watermill/message"
	"github.com/jackc/pgx/v5/pgxpool"
	"github.com/stretchr/testify/require"

	"github.com/millrace-go/millrace/event"
	"github.com/millrace-go/millrace/handlers"
	"github.com/millrace-go/millrace/inbox"
	"github.com/millrace-go/millrace/internal/tools/testkit"
	"github.com/millrace-go/millrace/millracetest"
)

func TestAForeignModuleOnPgxNeedsNoServerAndBuildsNoKafkaClient(t *testing.T) {
	t.Parallel()
	root, err := filepath.Abs("..")
	require.NoError(t, err)
	dir := t.TempDir()
	run := func(program string, args ...string) string {
		cmd := exec.CommandContext(t.Context(), program, args...)
		ownModule := "GOFLAGS=" + os.Getenv("GOFLAGS") + " -modfile=go.mod" // this run may have replaced Millrace's go.mod
		cmd.Dir, cmd.Env = dir, append(os.Environ(), "MILLRACE_TEST_DATABASE_URL=", ownModule)
		out, err := cmd.CombinedOutput()
		require.NoError(t, err, "%s", out)
		return string(out)
	}
	const module = "github.com/millrace-go/millrace"
	run("cp", root+"/go.mod", root+"/go.sum", root+"/millracetest/testdata/shop_test.go", ".")
	run("go", "mod", "edit", "-module=example.com/shop", "-require="+module+"@v0.0.0", "-replace="+module+"="+root)
	require.NotRegexp(t, "franz-go|sarama", run("go", "list", "-deps", "-test", "."))
	t.Log(run("go", "test", "-vet=off", "-v", "-count=5", "."))
}

func TestEndlessWorkAndAForgottenTransactionFailTheTest(t *testing.T) {
	t.Parallel()
	var forgotten *pgxpool.Conn
	var err error
	said := failure(millracetest.Config{Timeout: 3 * time.Second}, func(k *millracetest.Kit) {
		forgotten, err = k.Pool().Acquire(t.Context())
		k.Handle("billing", "orders", func(*message.Message) error { return fmt.Errorf("the bank is closed: %w", inbox.ErrInfrastructure) })
		k.Deliver("orders", paid("1"))
	})
	require.NoError(t, err)
	forgotten.Release()
	require.Regexp(t, `work is left.*"billing".*the bank is closed.*still in use`, said)
}

func TestDrainKeepsTheOrderOfThousandsOfEvents(t *testing.T) {
	t.Parallel()
	kit := millracetest.New(t, millracetest.Config{Setup: tables, Timeout: 5 * time.Minute})
	kit.Handle("billing", "orders", handlers.JSON(bill))
	orders := make([]string, 2500)
	for n := range orders {
		orders[n] = fmt.Sprintf("%04d", n)
		require.NoError(t, pay(kit.DB(), kit.Outbox(), orders[n], event.PartitionKey("customer")))
	}
	require.NoError(t, pay(kit.DB(), kit.Outbox(), "far", event.DeliverAt(time.Date(9000, 1, 1, 0, 0, 0, 0, time.UTC))))
	_, err := kit.DB().ExecContext(t.Context(), "alter table invoice add n serial")
	require.NoError(t, err)
	kit.Advance(10 * 365 * 24 * time.Hour)
	var got string
	require.NoError(t, kit.DB().QueryRowContext(t.Context(), "select string_agg(order_id, ' ' order by n) from invoice").Scan(&got))
	require.Equal(testkit.Promise(t), strings.Join(orders, " "), got)
}

func TestADatabaseNamedByAParameterStaysUntouched(t *testing.T) {
	t.Parallel()
	db, dsn := testkit.Database(t)
	name := testkit.Scan[string](t, db, "select current_database()")
	millracetest.New(t, millracetest.Config{Setup: tables, ServerURL: " " + dsn + "&dbname=" + name + "\n"})
	testkit.Exec(t, db, tables)
}
