//go:build full

package carriers_test

import (
	"fmt"
	"io"
	"net/http"
	"net/url"
	"os"
	"os/exec"
	"path/filepath"
	"strings"
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/millrace-go/millrace/internal/carriers/replication"
	"github.com/millrace-go/millrace/internal/tools/service"
	"github.com/millrace-go/millrace/internal/tools/service/supervision"
	"github.com/millrace-go/millrace/internal/tools/testkit"
)

const (
	// jvmPatience covers the start of a JVM on a busy machine.
	jvmPatience = 4 * time.Minute
	jvmTick     = 250 * time.Millisecond
)

// .ci/run knows this test by name, and runs it in a step of its own. The stages share a worker, because its start is slow.
func TestRealDebeziumKeepsOrderThroughSwitchesRestoreAndFailover(t *testing.T) {
	p := newPlatform(t)
	p.arrive("the relay")
	p.switchTo(replication.Debezium)
	p.startWorker()
	p.arrive("Debezium")

	p.stopConnector()
	p.switchTo(replication.Relay)
	p.arrive("the relay again")
	p.switchTo(replication.Debezium)
	p.writeNext()
	p.failsWithItsOffsets()
	p.startWithoutOffsets()
	p.arrive("Debezium again")

	// A standby has all commits but no slot. Nobody stops the connector, and it must not continue by itself.
	p.replaceData(func(data string) { require.NoError(t, os.RemoveAll(filepath.Join(data, "pg_replslot", p.name))) })
	p.writeNext()
	p.failsWithItsOffsets()
	require.Equal(t, replication.SlotNone, p.status().SlotState)
	require.True(t, p.switchTo(replication.Debezium).Changed)
	p.startWithoutOffsets()
	p.arrive("a failover")

	p.restoreDisk()
	p.writeNext()
	p.failsWithItsOffsets()
	require.True(t, p.switchTo(replication.Debezium).Changed)
	p.startWithoutOffsets()
	p.arrive("a restore")

	p.nothingOvertakesALargeEvent()
}

// platform is a shop with a server of its own, whose connector is deploy/debezium/connector.properties.
type platform struct {
	*shop
	server  *service.Postgres
	worker  *service.Connect
	written []string
}

func newPlatform(t *testing.T) *platform {
	p := &platform{server: testkit.StartPostgres(t, "wal_level=logical", "fsync=off")}
	t.Cleanup(func() { require.NoError(t, p.server.Stop()) }) // its successor must outlive the shop's roles
	p.shop = newShop(t, p.server.DSN())
	p.startRelay()
	p.startReceipts()
	return p
}

func (p *platform) startWorker() {
	address, err := url.Parse(p.dsn)
	require.NoError(p.t, err)
	own := fmt.Sprintf("database.sslmode=disable\ndatabase.hostname=%s\ndatabase.port=%s\ndatabase.password=%s\n", address.Hostname(), address.Port(), testkit.RolePassword)
	for _, setting := range []string{"database.dbname", "database.user", "slot.name", "publication.name", "topic.prefix"} {
		own += setting + "=" + p.name + "\n"
	}
	testkit.MakeTopic(p.t, p.kafka.Brokers, "__debezium-heartbeat."+p.name, 1)
	p.worker = testkit.StartConnect(p.t, service.ConnectConfig{
		StateDir: testkit.StateDir(p.t), Brokers: p.kafka.Brokers, Connectors: map[string]string{"millrace.properties": p.connectorFile() + own},
	})
	p.t.Cleanup(func() {
		if p.t.Failed() {
			p.t.Log(supervision.QuoteTail(p.worker.Log()))
		}
	})
}

// call uses the REST API of Kafka Connect, and returns the answer.
func (p *platform) call(method, path, body string) string {
	p.t.Helper()
	request, err := http.NewRequest(method, "http://"+p.worker.Address()+"/connectors/millrace-outbox/"+path, strings.NewReader(body))
	require.NoError(p.t, err)
	request.Header.Set("Content-Type", "application/json")
	response, err := http.DefaultClient.Do(request)
	require.NoError(p.t, err)
	defer response.Body.Close()
	answer, err := io.ReadAll(response.Body)
	require.NoError(p.t, err)
	require.Less(p.t, response.StatusCode, http.StatusMultipleChoices, "%s", answer)
	return string(answer)
}

func (p *platform) await(what string, done func() bool) {
	p.t.Helper()
	testkit.Eventually(p.t, done, jvmPatience, jvmTick, what)
}

func (p *platform) stopConnector() {
	p.call(http.MethodPut, "stop", "")
	p.await("the connector's stop", func() bool {
		return strings.Contains(p.call(http.MethodGet, "status", ""), "STOPPED") && p.status().SlotState != replication.SlotActive
	})
}

// startWithoutOffsets takes the steps of the guide.
func (p *platform) startWithoutOffsets() {
	p.stopConnector()
	p.call(http.MethodDelete, "offsets", "")
	p.call(http.MethodPut, "resume", "")
}

func (p *platform) failsWithItsOffsets() {
	p.call(http.MethodPut, "resume", "")
	p.awaitFailure("no longer available on the server")
}

func (p *platform) awaitFailure(text string) {
	p.await(text, func() bool { return strings.Contains(p.call(http.MethodGet, "status", ""), text) })
}

// writeNext writes the next three events of one key.
func (p *platform) writeNext() {
	for range 3 {
		msg := order("a", int64(len(p.written)+1))
		p.write(msg)
		p.written = append(p.written, msg.UUID)
	}
}

// arrive writes events, and checks that the topic has all events in order. Under Debezium, it waits until the worker has stored its offset.
func (p *platform) arrive(stage string) {
	p.writeNext()
	p.await(stage, func() bool {
		return testkit.Scan[int](p.t, p.db, "select count(*) from millrace.outbox_receipt") == len(p.written)
	})
	require.Equal(testkit.Promise(p.t), p.written, p.inTopic(), stage)
	p.awaitSlot()
	require.Empty(p.t, p.status().Problems, stage)
	p.t.Log(stage)
}

func (p *platform) inTopic() (ids []string) {
	for _, r := range testkit.ReadTopic(p.t, p.topic) {
		ids = append(ids, idOf(r))
	}
	return testkit.FirstCopies(ids)
}

func (p *platform) awaitSlot() {
	now := testkit.Scan[string](p.t, p.db, "select pg_current_wal_lsn()::text")
	p.await("a heartbeat", func() bool {
		return testkit.Scan[bool](p.t, p.db, "select not exists (select from pg_replication_slots where confirmed_flush_lsn < $1)", now)
	})
}

// replaceData kills the server, and starts it again after change has worked on its files.
func (p *platform) replaceData(change func(data string)) {
	testkit.Kill(p.t, p.server.PID())
	require.NoError(p.t, p.server.Stop())
	change(filepath.Join(p.server.Config().StateDir, "postgres", "data"))
	successor, err := service.StartPostgres(p.t.Context(), p.server.Config())
	require.NoError(p.t, err)
	p.server = successor
	p.await("the server", func() bool { return p.db.PingContext(p.t.Context()) == nil })
}

// restoreDisk returns to a snapshot of the disk, which has the slot. It leaves a stopped connector whose offset is ahead of the WAL.
func (p *platform) restoreDisk() {
	p.stopConnector()
	p.replaceData(func(data string) {
		output, err := exec.Command("cp", "-a", data, data+".snapshot").CombinedOutput()
		require.NoError(p.t, err, "%s", output)
	})
	superuser := testkit.Open(p.t, "postgres", p.dsn)
	for range 2 {
		testkit.Exec(p.t, superuser, "select pg_logical_emit_message(true, 'millrace_heartbeat', ''), pg_switch_wal()")
	}
	p.call(http.MethodPut, "resume", "")
	p.awaitSlot()
	p.stopConnector()
	p.replaceData(func(data string) {
		require.NoError(p.t, os.RemoveAll(data))
		require.NoError(p.t, os.Rename(data+".snapshot", data))
	})
}

// nothingOvertakesALargeEvent gives the producer the limit that the switch advises.
func (p *platform) nothingOvertakesALargeEvent() {
	p.stopConnector()
	p.limit(p.topic, 50_000)
	p.await("the advice", func() bool {
		return strings.Contains(p.switchTo(replication.Debezium).Remains[0], "producer.override.max.request.size=50000")
	})
	p.call(http.MethodPatch, "config", `{"producer.override.max.request.size": "50000"}`)
	next := int64(len(p.written) + 1)
	large := order("a", next)
	large.Payload = make([]byte, 60_000)
	p.write(large, order("a", next+1), order("a", next+2))
	p.call(http.MethodPut, "resume", "")
	p.awaitFailure("RecordTooLargeException")
	p.stopConnector()
	require.Equal(testkit.Promise(p.t), p.written, p.inTopic())
}
