// Package grouplag reads how far any consumer groups have come, and the age of what they have not read.
package grouplag

import (
	"context"
	"fmt"
	"slices"

	"github.com/twmb/franz-go/pkg/kgo"

	"github.com/millrace-go/millrace/internal/base/kind"
	"github.com/millrace-go/millrace/internal/format/suggest"
	"github.com/millrace-go/millrace/internal/status/progress"
	"github.com/millrace-go/millrace/internal/transport/ask"
)

// ErrNoGroup says that a consumer group does not exist.
var ErrNoGroup = kind.NotFound.New("no such consumer group")

// Group says how far a consumer group has read, by topic and partition.
type Group struct {
	Group, State string
	Partitions   []progress.Partition
}

// Groups returns the progress of consumer groups on the topics for which they have committed offsets. An empty list of names or
// topics selects all of them. Deleted topics are left out. If a named group does not exist, the error is ErrNoGroup.
func Groups(ctx context.Context, client *kgo.Client, names, topics []string) ([]Group, error) {
	admin := ask.Kafka(client)
	listed, err := admin.ListGroups(ctx)
	if err != nil {
		return nil, fmt.Errorf("list groups: %w", err)
	}
	for _, name := range names {
		if _, ok := listed[name]; !ok {
			if nearest := suggest.Nearest(name, listed.Groups()); nearest != "" {
				return nil, fmt.Errorf("%w: %s. Did you mean %q?", ErrNoGroup, name, nearest)
			}
			return nil, fmt.Errorf("%w: %s", ErrNoGroup, name)
		}
	}
	wanted := slices.Compact(slices.Sorted(slices.Values(names)))
	for _, group := range listed.Sorted() {
		if len(names) == 0 && (group.ProtocolType == "consumer" || group.ProtocolType == "") {
			wanted = append(wanted, group.Group)
		}
	}
	if len(wanted) == 0 {
		return nil, nil
	}
	committed := admin.FetchManyOffsets(ctx, wanted...)
	if err := committed.Error(); err != nil {
		return nil, fmt.Errorf("committed offsets: %w", err)
	}
	read := committed.CommittedPartitions().Topics()
	read = slices.DeleteFunc(read, func(topic string) bool { return len(topics) > 0 && !slices.Contains(topics, topic) })
	bounds, err := progress.ReadBounds(ctx, admin, read)
	if err != nil {
		return nil, err
	}
	var all []Group
	for _, name := range wanted {
		offsets := committed[name].Fetched
		g := Group{Group: name, State: listed[name].State, Partitions: bounds.Progress(offsets)}
		if len(names) > 0 || len(topics) == 0 || len(g.Partitions) > 0 {
			all = append(all, g)
		}
	}
	return all, nil
}

// Existing returns the progress of those named groups that exist.
func Existing(ctx context.Context, client *kgo.Client, names []string) ([]Group, error) {
	listed, err := ask.Kafka(client).ListGroups(ctx)
	if err != nil {
		return nil, fmt.Errorf("list groups: %w", err)
	}
	existing := slices.DeleteFunc(listed.Groups(), func(name string) bool { return !slices.Contains(names, name) })
	if len(existing) == 0 {
		return nil, nil
	}
	return Groups(ctx, client, existing, nil)
}

// MembersOf describes the groups.
func MembersOf(ctx context.Context, client *kgo.Client, groups []Group) (progress.Members, error) {
	if len(groups) == 0 {
		return progress.Members{}, nil // without names, Kafka's client would describe all groups
	}
	var names []string
	for _, g := range groups {
		names = append(names, g.Group)
	}
	described, err := ask.Kafka(client).DescribeGroups(ctx, names...)
	if err != nil {
		return progress.Members{}, fmt.Errorf("describe groups: %w", err)
	}
	return progress.Members{Groups: described}, nil
}
