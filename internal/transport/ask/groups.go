package ask

import (
	"context"
	"errors"
	"maps"
	"slices"

	"github.com/twmb/franz-go/pkg/kadm"
	"github.com/twmb/franz-go/pkg/kerr"
	"github.com/twmb/franz-go/pkg/kmsg"
)

// Group describes a consumer group of either protocol: the classic one, or Kafka 4's (KIP-848).
type Group struct {
	State    string
	Balancer string // of a classic group
	Members  []Member
	Err      error // can be kerr.GroupIDNotFound; older brokers describe such a group without members
}

// Member is a member of a group.
type Member struct {
	Topics []string // empty if they are unknown, as during a rebalance
}

// Readers counts the members that read a topic, or may do so.
func (g Group) Readers(topic string) (n int) {
	for _, member := range g.Members {
		if len(member.Topics) == 0 || slices.Contains(member.Topics, topic) {
			n++
		}
	}
	return n
}

// DescribeGroups returns the states and members of the named groups. After an error, it returns those that were described.
func (a *Admin) DescribeGroups(ctx context.Context, names ...string) (map[string]Group, error) {
	return repeated(ctx, a, ofGroups, func() (map[string]Group, error) {
		classic, err := a.once.DescribeGroups(ctx, names...)
		groups, others := map[string]Group{}, map[int32][]string{}
		for name, described := range classic {
			groups[name] = classicGroup(described)
			// This answer shows a group of the other protocol as not found, or without its members.
			if errors.Is(described.Err, kerr.GroupIDNotFound) || described.Err == nil && len(described.Members) == 0 && described.State != "Empty" {
				others[described.Coordinator.NodeID] = append(others[described.Coordinator.NodeID], name)
			}
		}
		for coordinator, names := range others {
			found, failure := a.consumerGroups(ctx, coordinator, names)
			maps.Copy(groups, found)
			err = errors.Join(err, failure)
		}
		return groups, err
	})
}

func classicGroup(described kadm.DescribedGroup) Group {
	g := Group{State: described.State, Balancer: described.Protocol, Err: described.Err}
	for _, member := range described.Members {
		var topics []string
		if joined, ok := member.Join.AsConsumer(); ok {
			topics = joined.Topics
		}
		g.Members = append(g.Members, Member{topics})
	}
	return g
}

// consumerGroups returns those of a coordinator's groups that have Kafka 4's protocol.
func (a *Admin) consumerGroups(ctx context.Context, coordinator int32, names []string) (map[string]Group, error) {
	// franz-go does not export its error for a request that the broker does not know.
	request := kmsg.NewPtrApiVersionsRequest()
	request.ClientSoftwareName, request.ClientSoftwareVersion = "millrace", "unknown"
	versions, err := request.RequestWith(ctx, a.client.Broker(int(coordinator)))
	if err != nil || !slices.ContainsFunc(versions.ApiKeys, func(k kmsg.ApiVersionsResponseApiKey) bool { return k.ApiKey == kmsg.ConsumerGroupDescribe.Int16() }) {
		return nil, err
	}
	all, err := a.once.DescribeConsumerGroups(ctx, names...)
	groups := map[string]Group{}
	for name, described := range all {
		if errors.Is(described.Err, kerr.GroupIDNotFound) || errors.Is(described.Err, kerr.UnsupportedVersion) { // Kafka 3 can have the protocol turned off
			continue
		}
		g := Group{State: described.State, Err: described.Err}
		for _, member := range described.Members {
			if member.SubscribedTopicRegex != nil && *member.SubscribedTopicRegex != "" {
				member.SubscribedTopics = nil
			}
			g.Members = append(g.Members, Member{member.SubscribedTopics})
		}
		groups[name] = g
	}
	return groups, err
}

func ofGroups(groups map[string]Group) (errs []error) {
	for _, group := range groups {
		errs = append(errs, group.Err)
	}
	return errs
}
