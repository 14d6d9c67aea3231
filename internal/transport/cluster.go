package transport

import "context"

// Cluster lets a relay ask its publisher which cluster it sends to. It is embedded in kafka.Publisher and in outbox.Subscriber, so that
// a forwarder can connect the two without an exported name.
type Cluster struct{ askID AskCluster }

// AskCluster asks the brokers for their cluster's id. During an outage, it returns the last known id. The id is empty
// if the brokers have never reported one.
type AskCluster func(context.Context) (string, error)

// Clustered is a type that embeds Cluster.
type Clustered interface{ cluster() *Cluster }

func (c *Cluster) cluster() *Cluster { return c }

// SetCluster must be called before c is used.
func SetCluster(c Clustered, ask AskCluster) { c.cluster().askID = ask }

// ClusterOf returns the function of SetCluster, or nil.
func ClusterOf(c Clustered) AskCluster { return c.cluster().askID }
