//go:build gate

package middleware_test

import (
	"context"
	"database/sql"
	"fmt"
	"os"
	"os/exec"
	"runtime/debug"
	"strings"
	"syscall"
	"testing"
	"time"

	"github.com/ThreeDotsLabs/watermill"
	"github.com/ThreeDotsLabs/watermill/message"
	"github.com/stretchr/testify/require"
	"golang.org/x/sync/errgroup"

	"github.com/millrace-go/millrace/event"
	"github.com/millrace-go/millrace/inbox"
	"github.com/millrace-go/millrace/internal/base/stopsignal"
	"github.com/millrace-go/millrace/internal/tools/testkit"
	"github.com/millrace-go/millrace/middleware"
	"github.com/millrace-go/millrace/migrations"
)

// childVariable holds the database of a test that runs as the consumer process of itself.
const childVariable = "MILLRACE_TEST_CRASHING_CONSUMER"

// live runs the test in a process of its own and reports whether that process survived.
func live(t *testing.T, dsn string) (output string, survived bool) {
	t.Helper()
	ctx, cancel := context.WithTimeout(t.Context(), patience)
	defer cancel()
	cmd := exec.CommandContext(ctx, os.Args[0], "-test.run=^"+t.Name()+"$")
	cmd.Env = append(os.Environ(), childVariable+"="+dsn)
	printed, err := cmd.CombinedOutput()
	require.NoError(t, ctx.Err(), "%s", printed)
	require.NotContains(t, string(printed), "--- FAIL")
	return string(printed), err == nil
}

// consumeAll delivers the events e-0 to e-(n-1), four at a time, as a partition does whose offset was never committed.
func consumeAll(ctx context.Context, t *testing.T, db *sql.DB, n int, handler message.NoPublishHandlerFunc) {
	t.Helper()
	db.SetMaxIdleConns(6)
	handle := middleware.DeadLetter{DB: db, Consumer: "projection", Logger: watermill.NewStdLogger(false, false)}.Middleware(
		middleware.Dedup{DB: db, Consumer: "projection"}.Middleware(withoutEvents(handler)))
	var workers errgroup.Group
	workers.SetLimit(4)
	for i := range n {
		workers.Go(func() error {
			_, err := handle(from(ctx, "orders", event.New("order.paid", nil, event.WithID(fmt.Sprint("e-", i)))))
			return err
		})
	}
	require.NoError(t, workers.Wait())
}

func overflow(depth int) int {
	if depth < 0 {
		return 0
	}
	return overflow(depth+1) + 1
}

func killSelf(*message.Message) error {
	if err := syscall.Kill(os.Getpid(), syscall.SIGKILL); err != nil {
		return err
	}
	select {} // the signal may take a moment to reach every thread
}

func TestOnlyTheEventThatCrashesItsProcessBecomesADeadLetter(t *testing.T) {
	t.Parallel()
	if dsn := os.Getenv(childVariable); dsn != "" {
		debug.SetMaxStack(1 << 20)
		consumeAll(t.Context(), t, testkit.Open(t, "postgres", dsn), 60, func(msg *message.Message) error {
			switch msg.UUID {
			case "e-40": // slow, so it dies with e-41 unless it runs alone
				<-time.After(2 * time.Second)
			case "e-41":
				<-time.After(100 * time.Millisecond)
				return fmt.Errorf("survived at depth %d", overflow(0))
			}
			return write(msg)
		})
		return
	}
	r := newRig(t)
	testkit.Exec(t, r.db, "grant insert on effect to public")
	dsn := testkit.As(t, r.dsn, migrations.Consumer)
	crashes, alone := 0, 0
	output, survived := live(t, dsn)
	for ; !survived; output, survived = live(t, dsn) {
		require.Contains(t, output, "stack overflow")
		crashes++
		require.Less(t, crashes, 14, "the event is not found")
		if strings.Contains(output, "event_id=e-41") {
			alone++
		}
	}
	t.Logf("found after %d crashes", crashes)
	require.Equal(t, 3, alone)
	require.Regexp(t, "Event is given up.*event_id=e-41", output)
	dead := r.dead()
	require.Len(t, dead, 1)
	require.Equal(t, "e-41", dead[0].EventID)
	require.Equal(t, inbox.ClassCrash, dead[0].ErrorClass)
	require.Equal(testkit.Promise(t), 59, r.effects())
	require.Zero(t, r.count("select count(*) from millrace.inbox_suspect where event_id = 'e-41'"), "a replay starts from zero")
}

// This is the worst case: every kill meets the same event, and no other.
// The test is not parallel, because a suspect stops all handlers of the process.
func TestSixKillsDuringOneEventCountNoAttempt(t *testing.T) {
	if dsn := os.Getenv(childVariable); dsn != "" {
		consumeAll(t.Context(), t, testkit.Open(t, "postgres", dsn), 1, killSelf)
		return
	}
	survivesKills(t, 6)
}

func TestKillsAfterAGracePeriodNeverCount(t *testing.T) {
	t.Parallel()
	if dsn := os.Getenv(childVariable); dsn != "" {
		r, stopping := &rig{t: t, db: testkit.Open(t, "pgx", dsn)}, make(chan struct{})
		consumeAll(stopsignal.With(t.Context(), stopping), t, r.db, 1, func(msg *message.Message) error {
			close(stopping)
			grace := time.Now().Add(2 * time.Second)
			for r.count("select count(process) from millrace.inbox_suspect") > 0 && time.Now().Before(grace) {
				<-time.After(tick)
			}
			return killSelf(msg)
		})
		return
	}
	survivesKills(t, 8)
}

func survivesKills(t *testing.T, kills int) {
	t.Helper()
	r := newRig(t)
	for range kills {
		output, survived := live(t, r.dsn)
		require.False(t, survived, output)
	}
	consumeAll(t.Context(), t, r.db, 1, write)
	require.Equal(testkit.Promise(t), 1, r.effects())
	require.Equal(t, 1, r.count("select attempts from millrace.inbox"))
	require.Zero(t, r.count("select count(*) from millrace.inbox_suspect"))
}
