package outbox

import (
	"context"
	"time"

	"github.com/ThreeDotsLabs/watermill/components/delay"

	"github.com/millrace-go/millrace/internal/base/txcontext"
	"github.com/millrace-go/millrace/internal/process/guard"
)

// delaySelfTest logs an error if txcontext.Delay misses Watermill's delay. That package lies too low to import guard.
var delaySelfTest = guard.SelfTest("an event with delay.WithContext is sent at once", func() bool { return findsDelay(delay.WithContext) })

func findsDelay(withContext func(context.Context, delay.Delay) context.Context) bool {
	_, found := txcontext.Delay(withContext(context.Background(), delay.For(time.Hour)))
	return found
}
