package outbox

import (
	"context"
	"errors"
	"fmt"
	"time"

	"github.com/ThreeDotsLabs/watermill"

	"github.com/millrace-go/millrace/internal/database/outboxdb"
	"github.com/millrace-go/millrace/internal/process/backoff"
	"github.com/millrace-go/millrace/internal/process/outage"
	"github.com/millrace-go/millrace/internal/transport"
)

// clusterPatience is how long a starting session waits for the brokers' answer. Without one, it registers, and the forwarder compares
// the clusters before the first send.
const clusterPatience = 2 * time.Second

var otherClusterLines = outage.Lines{
	Begins: "This relay sends nothing, because the outbox belongs to another Kafka cluster",
	Lasts:  "This relay still sends nothing, because the outbox belongs to another Kafka cluster",
	Ends:   "The outbox belongs to this relay's Kafka cluster now",
}

// checkCluster returns transport.ErrOtherCluster if the relay must not register. A registered relay would count when the others
// divide the shards.
func (s *Subscriber) checkCluster(ctx context.Context, closing <-chan struct{}) error {
	kafka := transport.KafkaOf(s)
	if kafka == nil {
		return nil
	}
	asking, cancel := context.WithTimeout(ctx, clusterPatience)
	defer cancel()
	answer := make(chan error, 1)
	go func() { answer <- kafka.AskCluster(asking) }()
	var err error
	select {
	case err = <-answer:
	case <-closing:
		cancel()
		err = <-answer
	}
	if err != nil { // a failed send has its own line
		s.logger.Debug("The brokers have not named their cluster", watermill.LogFields{"error": err.Error()})
	}
	ctx, cancel = context.WithTimeout(ctx, s.config.Lease)
	defer cancel()
	if err := transport.Admit(ctx, s); err != nil {
		return fmt.Errorf("outbox: %w", outboxdb.Explain(err))
	}
	s.outages.clusters.Ended(s.logger, otherClusterLines, nil)
	return nil
}

// watchCluster ends the session once the outbox's cluster and the brokers' cluster differ. It also lets the forwarder notice another
// partitioner. It returns when ctx ends.
func (s *session) watchCluster(ctx context.Context, kafka *transport.Kafka) {
	var stored string
	for backoff.Sleep(ctx, s.register.Lease/3) == nil {
		bounded, cancel := context.WithTimeout(ctx, s.register.Lease)
		err := transport.Admit(bounded, s.sub)
		if own := kafka.Cluster(); err == nil && own != stored && own != transport.NoClusterID {
			if err = s.register.StoreCluster(bounded, own); err == nil {
				stored = own
			}
		}
		cancel()
		if errors.Is(err, transport.ErrOtherCluster) {
			s.keeper.expire(err)
			return
		}
		if err != nil { // outages and missing privileges have their own lines
			s.sub.logger.Debug("The relay's cluster was not checked", watermill.LogFields{"error": err.Error()})
		}
	}
}
