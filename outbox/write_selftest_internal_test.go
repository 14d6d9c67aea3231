package outbox

import (
	"context"
	"testing"

	"github.com/ThreeDotsLabs/watermill/components/delay"
	"github.com/stretchr/testify/require"
)

func TestSelfTestFailsForADelayUnderAnotherKey(t *testing.T) {
	type anotherKey struct{}
	require.True(t, findsDelay(delay.WithContext))
	require.False(t, findsDelay(func(ctx context.Context, d delay.Delay) context.Context {
		return context.WithValue(ctx, anotherKey{}, d)
	}))
}
