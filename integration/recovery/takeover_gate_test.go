//go:build gate

package recovery_test

import (
	"testing"
	"time"

	"github.com/millrace-go/millrace/pipeline"
)

// longTimeout outlasts the test's patience, so events continue only if the kill itself is noticed. The built-in broker allows no more.
const longTimeout = 5 * time.Minute

func TestEventsContinueAfterAKillWithoutWaitingForATimeout(t *testing.T) {
	t.Parallel()
	for name, broker := range brokers {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			takeOverTwice(t, broker)
		})
	}
}

// takeOverTwice kills a process beside a survivor, and then that survivor before its successor starts.
func takeOverTwice(t *testing.T, broker pipeline.Broker) {
	s := newService(t, broker)
	settings := replica{DSN: s.dsn, Consumer: s.consumer, Topic: s.queued.Topic, Broker: broker, Brokers: s.config.Brokers, Timeouts: longTimeout}
	awaitSigned := func(processes int) {
		s.await("relays and consumers have signed", patience, func() bool { return s.count("millrace.process_presence") == 2*processes })
	}
	killFirst := settings.start(t)
	s.write(20, 24)
	killSecond := settings.start(t)
	awaitSigned(2)

	killFirst()
	awaitSigned(1)
	s.awaitRecovery(20, patience)

	killSecond()
	settings.start(t)
	written := int(s.written.Load())
	s.await("each key has a later effect", patience, func() bool { return s.count("effect where n >= $1", written) >= 24 })
	s.awaitRecovery(20, patience)
	s.assertOrder()
}
