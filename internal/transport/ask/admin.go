package ask

import (
	"context"
	"errors"

	"github.com/twmb/franz-go/pkg/kadm"
	"github.com/twmb/franz-go/pkg/kgo"
)

// Admin has the methods of a kadm.Client that are safe to repeat. Each runs under Repeat, and returns its last answer.
type Admin struct {
	client *kgo.Client
	once   *kadm.Client
}

// Kafka returns the Admin of a client.
func Kafka(client *kgo.Client) *Admin { return &Admin{client, kadm.NewClient(client)} }

// ListTopics describes the topics, or all topics if none is named.
func (a *Admin) ListTopics(ctx context.Context, topics ...string) (kadm.TopicDetails, error) {
	return repeated(ctx, a, ofTopics, func() (kadm.TopicDetails, error) { return a.once.ListTopics(ctx, topics...) })
}

// DescribeTopicConfigs returns the topics' settings.
func (a *Admin) DescribeTopicConfigs(ctx context.Context, topics ...string) (kadm.ResourceConfigs, error) {
	return repeated(ctx, a, nil, func() (kadm.ResourceConfigs, error) { return a.once.DescribeTopicConfigs(ctx, topics...) })
}

// ListStartOffsets returns each partition's first offset.
func (a *Admin) ListStartOffsets(ctx context.Context, topics ...string) (kadm.ListedOffsets, error) {
	return repeated(ctx, a, ofPartitions, func() (kadm.ListedOffsets, error) { return a.once.ListStartOffsets(ctx, topics...) })
}

// ListEndOffsets returns each partition's high watermark.
func (a *Admin) ListEndOffsets(ctx context.Context, topics ...string) (kadm.ListedOffsets, error) {
	return repeated(ctx, a, ofPartitions, func() (kadm.ListedOffsets, error) { return a.once.ListEndOffsets(ctx, topics...) })
}

// ListStableOffsets returns the first offset of each partition's oldest open transaction, or else its high watermark.
func (a *Admin) ListStableOffsets(ctx context.Context, topics ...string) (kadm.ListedOffsets, error) {
	return repeated(ctx, a, ofPartitions, func() (kadm.ListedOffsets, error) { return a.once.ListCommittedOffsets(ctx, topics...) })
}

// ListOffsetsAfterMilli returns each partition's first offset from a time on.
func (a *Admin) ListOffsetsAfterMilli(ctx context.Context, milli int64, topics ...string) (kadm.ListedOffsets, error) {
	return repeated(ctx, a, ofPartitions, func() (kadm.ListedOffsets, error) { return a.once.ListOffsetsAfterMilli(ctx, milli, topics...) })
}

// ListGroups lists the groups of all brokers.
func (a *Admin) ListGroups(ctx context.Context) (kadm.ListedGroups, error) {
	return repeated(ctx, a, nil, func() (kadm.ListedGroups, error) { return a.once.ListGroups(ctx) })
}

// FetchOffsets returns a group's committed offsets.
func (a *Admin) FetchOffsets(ctx context.Context, group string) (kadm.OffsetResponses, error) {
	return repeated(ctx, a, nil, func() (kadm.OffsetResponses, error) { return a.once.FetchOffsets(ctx, group) })
}

// FetchManyOffsets returns the committed offsets, or the error, of each group.
func (a *Admin) FetchManyOffsets(ctx context.Context, groups ...string) (fetched kadm.FetchOffsetsResponses) {
	_ = Repeat(ctx, a.client, func() (err error) { // the answer holds the errors
		fetched = a.once.FetchManyOffsets(ctx, groups...)
		fetched.EachError(func(group kadm.FetchOffsetsResponse) { err = errors.Join(err, group.Err) })
		return err
	})
	return fetched
}

// CommitAllOffsets commits the offsets of a group without members.
func (a *Admin) CommitAllOffsets(ctx context.Context, group string, offsets kadm.Offsets) error {
	return Repeat(ctx, a.client, func() error { return a.once.CommitAllOffsets(ctx, group, offsets) })
}

// repeated also repeats a question for the errors that parts finds inside its answer. parts may be nil.
func repeated[T any](ctx context.Context, a *Admin, parts func(T) []error, question func() (T, error)) (answer T, err error) {
	_ = Repeat(ctx, a.client, func() error { // answer and err hold the errors
		if answer, err = question(); err != nil || parts == nil {
			return err
		}
		return errors.Join(parts(answer)...)
	})
	return answer, err
}

func ofTopics(topics kadm.TopicDetails) (errs []error) {
	topics.EachError(func(topic kadm.TopicDetail) { errs = append(errs, topic.Err) })
	return errs
}

func ofPartitions(offsets kadm.ListedOffsets) (errs []error) {
	offsets.Each(func(offset kadm.ListedOffset) { errs = append(errs, offset.Err) })
	return errs
}
