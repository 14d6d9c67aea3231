package ask

// This file finds out why a consumer group does not work. franz-go cannot tell in time: it repeats a refused request for 30 s or more,
// and returns only the context's error to a caller with less patience.

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"strconv"

	"github.com/twmb/franz-go/pkg/kadm"
	"github.com/twmb/franz-go/pkg/kerr"
	"github.com/twmb/franz-go/pkg/kgo"
	"github.com/twmb/franz-go/pkg/kmsg"
)

// OffsetsTopic is the topic in which Kafka stores consumer groups. The leader of a group's partition is the group's coordinator.
const OffsetsTopic = "__consumer_offsets"

// GroupRefusal asks once whether a group's coordinator serves this login. It returns nil if the coordinator does, even if the group does
// not exist. The error wraps a *kerr.Error if Kafka refuses, and then says what to check. The first such question makes Kafka create
// OffsetsTopic, as the first consumer does.
func GroupRefusal(ctx context.Context, client *kgo.Client, group string) error {
	coordinator, err := findCoordinator(ctx, client, group)
	if err == nil {
		err = describeGroup(ctx, client.Broker(int(coordinator)), group)
	}
	switch {
	case errors.Is(err, kerr.CoordinatorNotAvailable):
		return fmt.Errorf("Kafka has no coordinator for the group: check that offsets.topic.replication.factor does not exceed the number "+
			"of running brokers, and that each partition of %s has a leader: %w", OffsetsTopic, err)
	case errors.Is(err, kerr.GroupAuthorizationFailed):
		return fmt.Errorf("this login may not use the group: allow Read for a consumer, and Describe for other programs: %w", err)
	case err != nil:
		return fmt.Errorf("the group's coordinator: %w", err)
	}
	return storeRefusal(ctx, client, coordinator)
}

func findCoordinator(ctx context.Context, client *kgo.Client, group string) (int32, error) {
	cluster, err := Metadata(ctx, client, onlyBrokers())
	if err != nil {
		return 0, err
	}
	var ways []func(context.Context) (*kmsg.FindCoordinatorResponse, error)
	for _, broker := range cluster.Brokers {
		ways = append(ways, func(ctx context.Context) (*kmsg.FindCoordinatorResponse, error) {
			request := kmsg.NewPtrFindCoordinatorRequest()
			request.CoordinatorKey, request.CoordinatorKeys = group, []string{group} // the protocol version decides which of them is sent
			return request.RequestWith(ctx, client.Broker(int(broker.NodeID)))
		})
	}
	if len(ways) == 0 {
		return 0, errors.New("the cluster names no broker")
	}
	response, err := fastest(ctx, ways...)
	if err != nil {
		return 0, err
	}
	if len(response.Coordinators) > 0 {
		return response.Coordinators[0].NodeID, kerr.ErrorForCode(response.Coordinators[0].ErrorCode)
	}
	return response.NodeID, kerr.ErrorForCode(response.ErrorCode)
}

func describeGroup(ctx context.Context, coordinator *kgo.Broker, group string) error {
	request := kmsg.NewPtrDescribeGroupsRequest()
	request.Groups = []string{group}
	response, err := request.RequestWith(ctx, coordinator)
	if err != nil {
		return err
	}
	for _, described := range response.Groups {
		if described.ErrorCode != kerr.GroupIDNotFound.Code {
			err = errors.Join(err, kerr.ErrorForCode(described.ErrorCode))
		}
	}
	return err
}

// storeRefusal returns an error if the coordinator cannot write to one of its partitions of OffsetsTopic. Such a coordinator answers
// questions, but refuses commits and the end of a rebalance. Many logins may not describe that topic, so no answer counts as no refusal.
func storeRefusal(ctx context.Context, client *kgo.Client, coordinator int32) error {
	admin := kadm.NewClient(client)
	topics, _ := admin.ListTopics(ctx, OffsetsTopic)
	lagging := slices.DeleteFunc(topics[OffsetsTopic].Partitions.Sorted(), func(p kadm.PartitionDetail) bool {
		return p.Leader != coordinator || len(p.ISR) >= len(p.Replicas)
	})
	if len(lagging) == 0 {
		return nil
	}
	resources, _ := admin.DescribeTopicConfigs(ctx, OffsetsTopic)
	for _, resource := range resources {
		for _, setting := range resource.Configs {
			least, err := strconv.Atoi(setting.MaybeValue())
			if setting.Key != "min.insync.replicas" || err != nil {
				continue
			}
			if shortage := ReplicaShortage(lagging, least); shortage != nil {
				return fmt.Errorf("the group's coordinator cannot write to %s, where %w: %w", OffsetsTopic, shortage, kerr.CoordinatorNotAvailable)
			}
		}
	}
	return nil
}
