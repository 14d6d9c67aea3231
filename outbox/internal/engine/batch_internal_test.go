package engine

import (
	"runtime"
	"testing"
	"time"
	"weak"

	"github.com/stretchr/testify/require"
)

func TestATopicKeepsNoEventThatItHasSent(t *testing.T) {
	q := newTopicQueue("orders")
	q.ready = []*Item{{Size: 1}, {Size: 1}}
	sent := weak.Make(q.next(time.Now(), 1, 100)[0])
	runtime.GC()
	require.Nil(t, sent.Value())
	require.Len(t, q.ready, 1)
}
