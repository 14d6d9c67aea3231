//go:build gate

package main

import (
	"context"
	"strings"
	"testing"

	"github.com/stretchr/testify/require"
)

func smallQueues(t *testing.T) queueOptions {
	t.Helper()
	o, err := parseQueues(strings.Fields("--events 50 --runs 1 --duration 50ms --lone-events 1 --embedded-kafka"))
	require.NoError(t, err)
	return o
}

func TestEveryQueueTakesEffectOnce(t *testing.T) {
	r, err := compareQueues(t.Context(), smallQueues(t), t.Logf)
	require.NoError(t, err)
	require.False(t, r.trouble())
	require.Len(t, r.Results, len(queueContenders()))
	var shown strings.Builder
	require.NoError(t, r.show(&shown))
	for _, one := range r.Results {
		require.Positive(t, one.Runs[0].EventsPerSecond)
		require.Positive(t, one.Runs[0].LatencyMS)
		require.Contains(t, shown.String(), one.Settings)
	}
}

func TestEveryConsumerOnKafkaTakesEffectOnce(t *testing.T) {
	o := smallQueues(t)
	o.contenders, o.keys, o.backlogOnly = namesOf(kafkaContenders()), 10, true
	r, err := compareQueues(t.Context(), o, t.Logf)
	require.NoError(t, err)
	require.False(t, r.trouble())
	require.Len(t, r.Ratios, 18, "six own routers against two peers, and six of Consume against Watermill")
}

func TestAFlowOnKafkaHasTotalAndAddedCPU(t *testing.T) {
	o := smallQueues(t)
	o.contenders = []string{"watermill-kafka", "own-router-pq"}
	r, err := compareQueues(t.Context(), o, t.Logf)
	require.NoError(t, err)
	require.False(t, r.trouble())
	for _, one := range r.Results {
		require.Positive(t, one.Runs[0].LatencyMS)
		require.GreaterOrEqual(t, one.Runs[0].TotalPostgresCPU, one.Runs[0].PostgresCPU)
	}
}

// Only lower bounds of times are checked, which a busy machine cannot break.
func TestEachEventOfOneKeyPaysForTheDistance(t *testing.T) {
	o, err := parseQueues(strings.Fields("--events 10 --runs 1 --duration 5ms --lone-events 1 --contenders millrace-batch --keys 1 --rtt 10ms --commit 20ms"))
	require.NoError(t, err)
	r, err := compareQueues(t.Context(), o, t.Logf)
	require.NoError(t, err)
	require.False(t, r.trouble())
	require.Less(t, r.Results[0].Runs[0].EventsPerSecond, 23.0, "an event takes three round trips and a commit")
}

func TestAFaultyQueueIsTrouble(t *testing.T) {
	faulty := queueContender{name: "faulty", open: func(_ context.Context, turn *queueTurn) (queue, error) {
		return queue{run: func(context.Context) error { return nil }, write: func(ctx context.Context, numbers []int) error {
			defer turn.took(len(numbers))
			_, err := turn.pool.Exec(ctx, "insert into effects (n) select greatest(n, 1) from unnest($1::int[]) n", numbers)
			return err
		}}, nil
	}}
	o := smallQueues(t)
	s := &stage{options: o.options, say: t.Logf}
	var f queueFigures
	require.NoError(t, s.serve(t.Context(), nil, func() (err error) {
		f, err = s.takeQueue(t.Context(), o, faulty, 1)
		return err
	}))
	require.Equal(t, []int{1, 1}, []int{f.Lost, f.Duplicated})
	require.True(t, queueResults{Results: []queueResult{{Runs: []queueFigures{f}}}}.trouble())
}
