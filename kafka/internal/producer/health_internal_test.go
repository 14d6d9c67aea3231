package producer

import (
	"testing"

	"github.com/stretchr/testify/require"
)

func TestAnsweredLookupOutweighsAConcurrentFailure(t *testing.T) {
	t.Parallel()
	p, d := &Producer{sends: sends{open: map[any]openSend{}}}, &destination{}
	p.sends.begin(d, "orders")
	p.sends.begin(d, "orders")
	p.sends.end(d, nil)
	p.sends.end(d, errNoAnswer)
	require.NoError(t, p.Health())
}
