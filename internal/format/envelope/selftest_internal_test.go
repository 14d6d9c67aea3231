package envelope

import (
	"testing"

	"github.com/ThreeDotsLabs/watermill/components/forwarder"
	"github.com/ThreeDotsLabs/watermill/message"
	"github.com/stretchr/testify/require"
)

func TestSelfTestFailsForAWrapperOfAnotherName(t *testing.T) {
	var below spy
	require.True(t, below.seesWrapper(forwarder.NewPublisher(&below, forwarder.PublisherConfig{})))
	require.False(t, below.seesWrapper(struct{ message.Publisher }{&below}))
}
