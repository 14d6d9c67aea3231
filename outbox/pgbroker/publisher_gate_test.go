//go:build gate

package pgbroker_test

import (
	"testing"

	"github.com/stretchr/testify/require"

	"github.com/millrace-go/millrace/internal/tools/testkit"
)

func TestAUsedOutboxKeepsItsBroker(t *testing.T) {
	s := newSystem(t)
	require.NoError(t, s.relayOutside())
	testkit.Exec(t, s.db, `update millrace.outbox_carrier set broker_chosen = false`) // as after an upgrade
	_, err := s.relay().RunOnce(t.Context(), 1)
	require.ErrorContains(t, err, "cannot become its broker")
	require.ErrorContains(t, s.read(billing).awaitTrouble(), "cannot become its broker")
}

func TestAConsumerOfKafkaKeepsItsBroker(t *testing.T) {
	s := newSystem(t)
	testkit.Exec(t, s.db, `insert into millrace.inbox_offset values ('billing', 'orders', 0, '00', 7)`)
	_, err := s.relay().RunOnce(t.Context(), 1)
	require.ErrorContains(t, err, "cannot become its broker")
	require.NoError(t, s.relayOutside())
}
