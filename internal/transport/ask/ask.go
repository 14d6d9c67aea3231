// Package ask puts questions to Kafka so that they survive one dead broker and an election.
//
// franz-go repeats many requests itself. But it asks only one address for a group's coordinator, and it gives up on a leader or
// coordinator that refuses connections or has only just been elected.
package ask

import (
	"context"
	"errors"
	"io"
	"net"
	"slices"
	"time"

	"github.com/twmb/franz-go/pkg/kerr"
	"github.com/twmb/franz-go/pkg/kgo"
	"github.com/twmb/franz-go/pkg/kmsg"

	"github.com/millrace-go/millrace/internal/process/backoff"
)

const (
	// patience covers the time in which a cluster notices a dead broker: 9 s by default, or 18 s with ZooKeeper.
	patience           = 30 * time.Second
	minPause, maxPause = 20 * time.Millisecond, time.Second
	// blindRepeats is how often an error of unknown kind is repeated. franz-go does not export those for a broker that has just left.
	blindRepeats = 2
)

// electing lists the answers of a cluster in which a leader or a coordinator changes.
var electing = []error{
	kerr.CoordinatorNotAvailable, kerr.CoordinatorLoadInProgress, kerr.NotCoordinator,
	kerr.LeaderNotAvailable, kerr.NotLeaderForPartition, kerr.OffsetNotAvailable, kerr.FencedLeaderEpoch, kerr.UnknownLeaderEpoch,
	kerr.BrokerNotAvailable, kerr.ReplicaNotAvailable,
}

// Repeat calls try again while it fails because of an election or a broker that is away, and returns its last error. It gives up at
// once if no broker answers. Otherwise it gives up after 30 s or half of ctx's time, so that the caller can use a partial answer.
func Repeat(ctx context.Context, client *kgo.Client, try func() error) error {
	limit := patience
	if deadline, ok := ctx.Deadline(); ok {
		limit = min(limit, time.Until(deadline)/2)
	}
	ctx, cancel := context.WithTimeout(ctx, limit)
	defer cancel()
	for failures, blind := 0, 0; ; failures++ {
		err := try()
		_, network := errors.AsType[net.Error](err)
		_, refused := errors.AsType[*kerr.Error](err)
		switch {
		case network, errors.Is(err, io.EOF), slices.ContainsFunc(electing, func(e error) bool { return errors.Is(err, e) }):
		case err == nil, refused, blind == blindRepeats:
			return err
		default:
			blind++
		}
		if backoff.Sleep(ctx, backoff.Doubled(failures, minPause, maxPause)) != nil || Ping(ctx, client) != nil {
			return err
		}
		// The client forgets a dead leader or coordinator when it learns that the broker has left.
		if _, unanswered := Metadata(ctx, client, onlyBrokers()); unanswered != nil {
			return err
		}
	}
}

func onlyBrokers() *kmsg.MetadataRequest {
	request := kmsg.NewPtrMetadataRequest()
	request.Topics = []kmsg.MetadataRequestTopic{} // nil would ask for all topics
	return request
}
