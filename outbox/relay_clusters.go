package outbox

import (
	"context"
	"fmt"
	"slices"
	"time"

	"github.com/ThreeDotsLabs/watermill"

	"github.com/millrace-go/millrace/internal/process/outage"
	"github.com/millrace-go/millrace/internal/transport"
	"github.com/millrace-go/millrace/outbox/internal/tables"
)

// clusterPause is the time between two questions for the cluster's id. The brokers' address can move to another cluster.
const clusterPause = 30 * time.Second

var clustersDiffer = outage.Lines{
	Begins: "The relays of this outbox send to different Kafka clusters",
	Lasts:  "The relays of this outbox still send to different Kafka clusters",
	Ends:   "No other relay reports a different Kafka cluster any more",
}

// compareClusters logs live relays that send to another Kafka cluster, until ctx ends. It refuses nothing, because a planned move looks
// the same. A relay that is alone asks and stores nothing.
func (s *session) compareClusters(ctx context.Context, ask transport.AskCluster) {
	var own string
	var asked time.Time
	for {
		var live []tables.RelayEntry
		select {
		case live = <-s.keeper.live:
		case <-ctx.Done():
			return
		}
		if len(live) > 1 && time.Since(asked) >= clusterPause {
			own, asked = s.renewCluster(ctx, ask, own), time.Now()
		}
		var err error
		differs := func(r tables.RelayEntry) bool { return r.ID != s.register.RelayID && otherCluster(own, r) }
		if n := slices.IndexFunc(live, differs); n >= 0 {
			err = fmt.Errorf("this relay has cluster %q, and relay %q has %q, but each event reaches only one: unless you are moving to another "+
				"cluster, correct the brokers' address, or give each cluster its own Schema", own, live[n].Name, live[n].ClusterID)
		}
		s.sub.outages.clusters.Note(s.sub.logger, clustersDiffer, err)
	}
}

// otherCluster reports whether both clusters are known, and differ.
func otherCluster(own string, r tables.RelayEntry) bool {
	return own != "" && r.ClusterID != "" && r.ClusterID != own
}

// renewCluster returns the id of this relay's cluster, and stores it unless it equals stored. After a failure, it returns stored.
func (s *session) renewCluster(ctx context.Context, ask transport.AskCluster, stored string) string {
	asking, cancel := context.WithTimeout(ctx, finalBound)
	defer cancel()
	id, err := ask(asking)
	if err == nil && id != stored {
		storing, cancel := context.WithTimeout(ctx, finalBound) // during an outage, asking has used all its time
		defer cancel()
		err = s.register.StoreCluster(storing, id)
	}
	if err != nil { // outages and missing rights have their own lines
		s.sub.logger.Debug("The relay's cluster was not stored", watermill.LogFields{"error": err.Error()})
		return stored
	}
	return id
}
