package transport

import "context"

// Cluster lets a relay ask its publisher which cluster it sends to, and why a send waits. It is embedded in kafka.Publisher and in
// outbox.Subscriber, so that a forwarder can connect the two without an exported name.
type Cluster struct {
	askID   AskCluster
	whyWait func(topic string) error
}

// AskCluster asks the brokers for their cluster's id. During an outage, it returns the last known id. The id is empty
// if the brokers have never reported one.
type AskCluster func(context.Context) (string, error)

// Clustered is a type that embeds Cluster.
type Clustered interface{ cluster() *Cluster }

func (c *Cluster) cluster() *Cluster { return c }

// SetCluster must be called before c is used.
func SetCluster(c Clustered, ask AskCluster, whyWait func(topic string) error) {
	*c.cluster() = Cluster{askID: ask, whyWait: whyWait}
}

// ShareCluster lets a relay ask its publisher. It must be called before the relay is used.
func ShareCluster(relay, publisher Clustered) { *relay.cluster() = *publisher.cluster() }

// ClusterOf returns the AskCluster of SetCluster, or nil.
func ClusterOf(c Clustered) AskCluster { return c.cluster().askID }

// WhyWait returns the publisher's reason why a send to the topic waits, or nil if it gives none.
func WhyWait(c Clustered, topic string) error {
	if whyWait := c.cluster().whyWait; whyWait != nil {
		return whyWait(topic)
	}
	return nil
}
