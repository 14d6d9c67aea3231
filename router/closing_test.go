package router_test

import (
	"errors"
	"fmt"
	"net"
	"testing"

	"github.com/ThreeDotsLabs/watermill/message"
	"github.com/stretchr/testify/require"

	"github.com/millrace-go/millrace/internal/tools/testkit"
	"github.com/millrace-go/millrace/router"
)

type failsToClose struct {
	message.Publisher
	err error
}

func (p failsToClose) Close() error { return p.err }

func TestCloseReportsAFailureButNotAClientThatIsClosedAlready(t *testing.T) {
	t.Parallel()
	db := testkit.Migrated(t)
	closeWith := func(failure error) error {
		r, err := router.New(db, router.Config{Publisher: failsToClose{err: failure}}, nil)
		require.NoError(t, err)
		return r.Close()
	}
	require.NoError(t, closeWith(errors.New("redis: client is closed")))
	require.NoError(t, closeWith(fmt.Errorf("close the socket: %w", net.ErrClosed)))
	require.ErrorContains(t, closeWith(errors.New("the flush failed")), "the flush failed")
}
