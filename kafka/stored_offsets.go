package kafka

import (
	"context"
	"encoding/hex"
	"errors"
	"fmt"
	"time"

	"github.com/ThreeDotsLabs/watermill"
	"github.com/twmb/franz-go/pkg/kerr"
	"github.com/twmb/franz-go/pkg/kmsg"

	"github.com/millrace-go/millrace/internal/offsets"
	"github.com/millrace-go/millrace/internal/process/backoff"
	"github.com/millrace-go/millrace/internal/process/guard"
)

// OffsetStore keeps a copy of a consumer group's offsets. Kafka deletes the offsets of a group that has had no member for
// offsets.retention.minutes, 7 days by default. inbox.Store implements OffsetStore.
//
// topicID distinguishes a topic from a deleted topic of the same name. An offset points to the first unhandled record of its
// partition. The methods must be safe for concurrent use. After an error that matches errors.ErrUnsupported, the subscriber
// continues without the copy.
//
// Only an inbox.Store itself lets the subscriber notice a restored database. With a store of your own, or one that wraps an
// inbox.Store, the subscriber trusts every committed offset.
type OffsetStore interface {
	// LoadOffsets returns the offsets that were stored under topicID. If the group has none for the topic, under any topicID,
	// LoadOffsets first stores initial, all or nothing.
	LoadOffsets(ctx context.Context, group, topic, topicID string, initial map[int32]int64) (map[int32]int64, error)

	// SaveOffsets replaces the offsets of the given partitions.
	SaveOffsets(ctx context.Context, group, topic, topicID string, offsets map[int32]int64) error
}

const (
	// storeTimeout limits one call to the OffsetStore. lastSaveTimeout is how long Close waits for the last call.
	storeTimeout    = 10 * time.Second
	lastSaveTimeout = 2 * time.Second
)

// recalled is the OffsetStore's answer about a topic.
type recalled struct {
	topicID string
	offsets map[int32]int64
	loaded  bool
	state   offsets.State // zero if commits cannot be signed
}

func (s *groupSubscription) storesOffsets() bool {
	return s.config.OffsetStore != nil && s.config.ConsumerGroup != ""
}

// recall loads what the database knows about the commits, and the stored offsets if one of the partitions has no commit.
func (s *groupSubscription) recall(ctx context.Context, commits map[int32]offsets.Commit) (r recalled, err error) {
	if !s.storesOffsets() {
		return r, nil
	}
	asking, cancel := context.WithTimeout(ctx, storeTimeout)
	defer cancel()
	err = backoff.Retry(asking, func() (again bool, err error) {
		r.topicID, err = s.topicID(asking)
		return true, err
	})
	if err != nil {
		return r, fmt.Errorf("id of the topic: %w", err)
	}
	if r.state, err = s.awaitState(ctx, r.topicID, commits); err != nil {
		return r, err
	}
	needed := false
	for _, commit := range commits {
		needed = needed || commit.At < 0
	}
	if !needed {
		return r, nil
	}
	r.offsets, err = s.loadOffsets(ctx, r.topicID)
	skips := s.config.Start == StartNewest || !s.config.StartAt.IsZero() || len(s.config.StartOffsets) > 0
	if err != nil && skips && !errors.Is(err, errors.ErrUnsupported) {
		return r, fmt.Errorf("stored offsets: %w", err)
	}
	r.loaded = err == nil
	s.logStoreError(err)
	return r, nil
}

// topicID asks the cluster, because the client's cache may describe a deleted topic. Brokers before Kafka 2.8 give only zeros.
func (s *groupSubscription) topicID(ctx context.Context) (string, error) {
	request := kmsg.NewPtrMetadataRequest()
	request.Topics = []kmsg.MetadataRequestTopic{{Topic: new(s.topic)}}
	response, err := request.RequestWith(ctx, s.client)
	if err != nil {
		return "", err
	}
	if len(response.Topics) != 1 {
		return "", fmt.Errorf("%d topics in the answer for one", len(response.Topics))
	}
	return hex.EncodeToString(response.Topics[0].TopicID[:]), kerr.ErrorForCode(response.Topics[0].ErrorCode)
}

func (s *groupSubscription) loadOffsets(ctx context.Context, topicID string) (map[int32]int64, error) {
	s.mu.Lock()
	initial := s.initial
	s.mu.Unlock()
	return askStore(ctx, func(ctx context.Context) (map[int32]int64, error) {
		return guard.Ask(s.logger, "LoadOffsets", func() (map[int32]int64, error) {
			return s.config.OffsetStore.LoadOffsets(ctx, s.config.ConsumerGroup, s.topic, topicID, initial)
		})
	})
}

// askStore returns after storeTimeout or when ctx ends, even if the store's driver ignores that. Closing the client waits for it.
func askStore[T any](ctx context.Context, ask func(context.Context) (T, error)) (none T, _ error) {
	ctx, cancel := context.WithTimeout(ctx, storeTimeout)
	defer cancel()
	var answer T
	done := make(chan error, 1)
	go func() {
		var err error
		answer, err = ask(ctx)
		done <- err
	}()
	select {
	case err := <-done:
		return answer, err
	case <-ctx.Done():
		return none, ctx.Err()
	}
}

func (s *groupSubscription) logStoreError(err error) {
	switch {
	case err == nil, errors.Is(err, context.Canceled):
	case errors.Is(err, errors.ErrUnsupported):
		if !s.stored.unsupported.Swap(true) {
			s.logger.Error("Offsets are kept only in Kafka, which deletes them when the group is away for long and knows nothing of a restored database", err, nil)
		}
	default:
		if fields := (watermill.LogFields{"error": err.Error()}); s.logged.worthLogging("store", fields) {
			s.logger.Info("The copy of the offsets is unavailable", fields)
		}
	}
}
