//go:build gate

package recovery_test

import (
	"bytes"
	"cmp"
	"context"
	"encoding/json"
	"io"
	"log"
	"log/slog"
	"os"
	"os/exec"
	"sync"
	"testing"
	"time"

	"github.com/ThreeDotsLabs/watermill"
	"github.com/stretchr/testify/require"

	"github.com/millrace-go/millrace/handlers"
	"github.com/millrace-go/millrace/internal/tools/testkit"
	"github.com/millrace-go/millrace/pipeline"
)

// replicaVariable marks a process as a replica, and holds its settings.
const replicaVariable = "MILLRACE_TEST_REPLICA"

// sessionTimeout is the shortest that Kafka allows by default.
const sessionTimeout = 6 * time.Second

func TestMain(m *testing.M) {
	if settings := os.Getenv(replicaVariable); settings == "" {
		m.Run()
	} else if err := runReplica(settings); err != nil {
		log.Fatal(err)
	}
}

// killDuringTheDrain gives handlers an hour, so the backlog returns only if the claims end with their process.
func killDuringTheDrain(t *testing.T, broker pipeline.Broker, calls, survivor bool) {
	s := newService(t, broker)
	s.config.Subscriber.SessionTimeout = sessionTimeout
	successor := replica{DSN: s.dsn, Consumer: s.consumer, Topic: s.queued.Topic, Broker: broker, Brokers: s.config.Brokers, Calls: calls}
	victim := successor
	victim.WorkTime = workTime // too slow to end the drain
	stop := s.start(patient, s.handler())
	s.write(perSecond, 6)
	usual := s.usualBacklog(perSecond)
	s.fail(errDown)
	s.await("keys are blocked", patience, func() bool { return s.count("millrace.inbox where state = 'blocked'") >= growth/2 })
	stop()

	done, kill := s.count("effect"), victim.start(t)
	s.await("the drain begins", patience, func() bool { return s.count("effect") > done })
	if survivor {
		successor.start(t)
		s.await("both replicas run", patience, func() bool { return s.count("millrace.inbox_process where not stopped") >= 2 })
	}
	const claimed = "millrace.inbox where due_at = claimed_until and due_at > now()"
	s.await("events are claimed", patience, func() bool { return s.count(claimed) > 0 })
	kill()
	killed := time.Now()
	t.Logf("the kill was at %s", killed.Format(time.RFC3339Nano))
	testkit.Exec(t, s.db, "create table interrupted as select event_id from "+claimed)
	if !survivor {
		successor.start(t)
	}
	s.await("the claimed events take effect", patience, func() bool {
		return s.count("millrace.inbox join interrupted using (event_id) where state <> 'done'") == 0
	})
	t.Logf("%d claimed events have taken effect %s after the kill", s.count("interrupted"), time.Since(killed).Round(time.Second))
	s.awaitRecovery(usual+perSecond, patience)
	s.assertOrder()
}

// replica has the settings of a consumer in a real process, whose work never fails.
type replica struct {
	DSN, Consumer, Topic string
	Broker               pipeline.Broker
	Brokers              []string
	WorkTime             time.Duration
	Timeouts             time.Duration // the relay's lease and the consumer's session; 0 = the default, and sessionTimeout
	Calls                bool
}

func (r replica) start(t *testing.T) (kill func()) {
	settings, err := json.Marshal(r)
	require.NoError(t, err)
	executable, err := os.Executable()
	require.NoError(t, err)
	cmd := exec.Command(executable)
	var logged bytes.Buffer
	cmd.Env, cmd.Stdout, cmd.Stderr = append(os.Environ(), replicaVariable+"="+string(settings)), &logged, os.Stderr
	_, err = cmd.StdinPipe()
	require.NoError(t, err)
	require.NoError(t, cmd.Start())
	kill = sync.OnceFunc(func() {
		require.NoError(t, cmd.Process.Kill())
		require.EqualError(t, cmd.Wait(), "signal: killed")
	})
	t.Cleanup(func() {
		if t.Failed() {
			t.Logf("the log of process %d:\n%s", cmd.Process.Pid, &logged)
		}
	})
	t.Cleanup(kill)
	return kill
}

// runReplica ends with its standard input, so it cannot outlive the test.
func runReplica(settings string) error {
	var r replica
	if err := json.Unmarshal([]byte(settings), &r); err != nil {
		return err
	}
	ctx, cancel := context.WithCancel(context.Background())
	defer cancel()
	go func() {
		_, _ = io.Copy(io.Discard, os.Stdin)
		cancel()
	}()
	config := pipeline.Config{Broker: r.Broker, Brokers: r.Brokers, NoDeadLetterRecords: true, HandlerTimeout: time.Hour}
	config.Subscriber.SessionTimeout = cmp.Or(r.Timeouts, sessionTimeout)
	config.Forwarder.Outbox.Lease = r.Timeouts
	p, err := pipeline.Open(ctx, r.DSN, config, watermill.NewSlogLogger(slog.New(slog.NewTextHandler(os.Stdout, nil))))
	if err != nil {
		return err
	}
	defer p.Close()
	s := &service{workTime: r.WorkTime, queued: handlers.Event[job]{Topic: r.Topic, Type: "queued"}}
	route := s.handler()
	if r.Calls {
		route = s.call()
	}
	if err := p.Consume(r.Consumer, patient, route); err != nil {
		return err
	}
	return p.Run(ctx)
}
