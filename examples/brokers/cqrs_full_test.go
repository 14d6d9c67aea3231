//go:build full

package brokers_test

import (
	"fmt"
	"os"
	"os/exec"
	"path/filepath"
	"strings"
	"testing"
	"time"

	"github.com/ThreeDotsLabs/watermill"
	"github.com/ThreeDotsLabs/watermill-redisstream/pkg/redisstream"
	"github.com/ThreeDotsLabs/watermill/message"
	goredis "github.com/redis/go-redis/v9"
	"github.com/stretchr/testify/require"

	"github.com/millrace-go/millrace/internal/tools/testkit"
)

var agencyTopics = []string{"bookFlight", "bookTaxi", "events"}

func TestTheAgencyMovesWithAtMost25AddedLines(t *testing.T) {
	t.Parallel()
	changes, _ := exec.Command("git", "diff", "--no-index", "--numstat", "cqrs/before/main.go", "cqrs/after/main.go").Output() // it exits with 1
	var added int
	_, err := fmt.Sscan(string(changes), &added)
	require.NoError(t, err)
	require.LessOrEqual(t, added, 25)
}

// TestTheAgencyMovesAndReturnsInRollingDeploys follows docs/guides/forwarder-and-cqrs.md.
func TestTheAgencyMovesAndReturnsInRollingDeploys(t *testing.T) {
	t.Parallel()
	a := newAgency(t)
	const table = " --table watermill_events_to_forward --yes"

	old := a.start("before", "old", 100)
	a.await("count(*) > 0 from trip_step where step = 'taxi'")
	a.millrace("migrate up")
	for _, topic := range agencyTopics {
		a.millrace("outbox pause --reason move --topic " + topic)
	}
	moved := a.start("after", "both", 20)
	a.await("count(*) = 20 from millrace.outbox where partition_key like 'both%'")
	a.end(old.stop)
	a.sendAsTheOldCode("old-last")
	a.millrace("adopt import --allow-key-change" + table)
	for _, topic := range agencyTopics {
		a.millrace("outbox resume --reason move --topic " + topic)
	}
	a.awaitTrips(121)

	a.end(moved.stop)
	killed := a.start("after", "moved", 100)
	a.await("count(*) >= 10 from trip_step where trip_id like 'moved%'")
	a.end(killed.kill)
	moved = a.start("after", "", 0)
	a.awaitTrips(221)
	require.Equal(testkit.Promise(t), 3*120, a.count("trip_step where trip_id not like 'old%'"))

	// Each consumer has got each of the outbox's messages, so only the old code's messages are findings.
	a.await(`count(*) = 0 from millrace.outbox o
		where (select count(*) from millrace.inbox i where i.event_id = o.event_id) < case topic when 'events' then 2 else 1 end`)
	findings, _ := a.command("reconcile run").CombinedOutput() // it exits with an error for them
	require.Contains(t, string(findings), "effect_without_event")
	a.millrace("reconcile explain effect_without_event --reason move --yes")
	a.millrace("reconcile run")

	found := a.millrace("event search --topic bookFlight --key moved-1")
	first := testkit.Scan[string](t, a.db, "select event_id from millrace.outbox where topic = 'bookFlight' and partition_key = 'moved-1'")
	require.Contains(t, found, first)
	last := testkit.Scan[string](t, a.db, "select event_id from millrace.outbox where metadata ->> 'name' = 'tripConfirmed' and partition_key = 'moved-1'")
	trace := a.millrace("event trace " + first)
	require.NotContains(t, trace, "kafka")
	require.Regexp(t, `(?s)svc-trips.BookFlight.*hop 2.*svc-trips.OrderTaxi.*hop 3.*svc-trips.BookTaxi.*hop 4.*svc-trips.ConfirmTrip.*hop 5 +caused +`+last, trace)

	a.millrace("dlq list --state waiting")
	old = a.start("before", "back", 20)
	a.await("count(*) > 0 from trip_step where trip_id like 'back%'")
	a.end(moved.stop)
	a.millrace("adopt rollback" + table)
	a.awaitTrips(241)
	old.kill()
}

// agency runs the programs of the folder cqrs.
type agency struct {
	database
	redis       *redisServer
	programs    string
	environment []string
}

func newAgency(t *testing.T) agency {
	dsn := testkit.StartPostgres(t).DSN() // the subscriber of watermill-sql waits for every open transaction of its server
	a := agency{database: database{t, testkit.Open(t, "pgx", dsn)}, redis: startRedis(t), programs: t.TempDir()}
	a.environment = []string{"DATABASE_URL=" + dsn, "REDIS_ADDR=127.0.0.1:" + a.redis.port, "MILLRACE_DATABASE_URL=" + dsn, "MILLRACE_BROKER=other"}
	testkit.Exec(t, a.db, "create table trip_step (trip_id text, step text)")
	for module, programs := range map[string][]string{".": {"./cqrs/before", "./cqrs/after"}, "../..": {"./cmd/app/millrace"}} {
		output, err := exec.Command("go", append([]string{"build", "-C", module, "-buildvcs=false", "-ldflags=-s", "-o", a.programs}, programs...)...).CombinedOutput()
		require.NoError(t, err, "%s", output)
	}
	return a
}

// start starts a replica that plans trips with this name and a number.
func (a agency) start(version, name string, count int) *process {
	var trips []string
	for n := range count {
		trips = append(trips, fmt.Sprint(name, "-", n+1))
	}
	return start(a.t, a.environment, filepath.Join(a.programs, version), trips...)
}

// end ends a replica, and ages the pending messages. Watermill's subscriber would take them over only after a minute.
func (a agency) end(replica func()) {
	replica()
	ctx, client := a.t.Context(), a.redis.client
	for _, stream := range agencyTopics {
		for _, group := range client.XInfoGroups(ctx, stream).Val() {
			for _, pending := range client.XPendingExt(ctx, &goredis.XPendingExtArgs{Stream: stream, Group: group.Name, Start: "-", End: "+", Count: 100}).Val() {
				require.NoError(a.t, client.Do(ctx, "xclaim", stream, group.Name, pending.Consumer, 0, pending.ID, "idle", time.Hour.Milliseconds(), "justid").Err())
			}
		}
	}
}

// sendAsTheOldCode leaves a command in Redis that no old replica has taken.
func (a agency) sendAsTheOldCode(trip string) {
	msg := message.NewMessage(watermill.NewUUID(), fmt.Appendf(nil, `{"TripID":%q}`, trip))
	msg.Metadata.Set("name", "bookFlight")
	publisher, err := redisstream.NewPublisher(redisstream.PublisherConfig{Client: a.redis.connect()}, nil)
	require.NoError(a.t, err)
	require.NoError(a.t, publisher.Publish("bookFlight", msg))
	require.NoError(a.t, publisher.Close())
}

func (a agency) command(line string) *exec.Cmd {
	cmd := exec.Command(filepath.Join(a.programs, "millrace"), strings.Fields(line)...)
	cmd.Env, cmd.Dir = append([]string{"PATH=" + os.Getenv("PATH")}, a.environment...), a.t.TempDir()
	return cmd
}

func (a agency) millrace(line string) string {
	a.t.Helper()
	output, err := a.command(line).CombinedOutput()
	require.NoError(a.t, err, "millrace %s:\n%s", line, output)
	return string(output)
}

// awaitTrips waits until each trip is confirmed. The old code may repeat a step.
func (a agency) awaitTrips(count int) {
	a.t.Helper()
	a.await(fmt.Sprint("count(distinct (trip_id, step)) = ", 3*count, " from trip_step"))
}
