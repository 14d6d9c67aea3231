//go:build gate

package main

import (
	"context"
	"strings"
	"testing"

	"github.com/stretchr/testify/require"
)

func smallOrdered(t *testing.T) queueOptions {
	t.Helper()
	o, err := parseOrdered(strings.Fields("--events 25 --runs 1 --embedded-kafka"))
	require.NoError(t, err)
	return o
}

func TestBothModesKeepATopicInOrder(t *testing.T) {
	r, err := compareQueues(t.Context(), smallOrdered(t), t.Logf)
	require.NoError(t, err)
	require.False(t, r.trouble())
	require.Len(t, r.Ratios, 11, "two modes, two brokers and two handlers; the transactional mode on Kafka has two peers; cqrs")
	for _, one := range r.Ratios {
		require.Positive(t, one.EventsPerSecond[0], one.Contender)
	}
}

func TestOnlyEventsThatTheHandlerActsOnCanBeLost(t *testing.T) {
	faulty := queueContender{name: "faulty", actsOn: oneInTen, scale: 2, open: func(_ context.Context, turn *queueTurn) (queue, error) {
		return queue{run: func(context.Context) error { return nil }, write: func(ctx context.Context, numbers []int) error {
			defer turn.took(len(numbers))
			_, err := turn.pool.Exec(ctx, "insert into effects (n) values (9), (29), (19), (49), (49)")
			return err
		}}, nil
	}}
	o := smallOrdered(t)
	s := &stage{options: o.options, say: t.Logf}
	var f queueFigures
	require.NoError(t, s.serve(t.Context(), nil, func() (err error) {
		f, err = s.takeQueue(t.Context(), o, faulty, 1)
		return err
	}))
	require.Equal(t, []int{1, 1, 1}, []int{f.Lost, f.Duplicated, f.Reordered})
}
