package kafka

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"sync"
	"time"

	"github.com/ThreeDotsLabs/watermill"
	"github.com/twmb/franz-go/pkg/kadm"
	"github.com/twmb/franz-go/pkg/kerr"
	"github.com/twmb/franz-go/pkg/kgo"

	"github.com/millrace-go/millrace/internal/transport"
	"github.com/millrace-go/millrace/internal/transport/ask"
)

const (
	// joinLook is the time between two looks at a subscription that waits to join.
	joinLook = time.Second
	// coordinatorLook is the time between two questions to the coordinator during a long wait, and the time limit of each. The first
	// question comes this long before transport.JoinLimit, so that the first alarm has its answer.
	coordinatorLook = 5 * time.Second
)

var errRebalancing = errors.New("the group waits for a killed or slow member. " + transport.SessionAdvice +
	". An InstanceID helps only a process that restarts under the same name")

// membership tracks how long a subscription has waited to join its group. A member that got no partitions has joined.
type membership struct {
	mu      sync.Mutex
	since   time.Time // zero for a member
	cause   error     // the last failure of this wait
	refusal error     // why the coordinator did not serve the group at the last question of this wait
	noTopic bool      // the client joins only for a topic that exists, and until then no record waits

	commitsFail time.Time // since when this member's commits have failed; zero after a success
}

// groupOptions returns the options by which the client joins and leaves.
func (s *groupSubscription) groupOptions() []kgo.Opt {
	s.member.begin()
	// The client ends each of its sessions with one of these two, and begins each with OnPartitionsAssigned.
	leaving := func(f func(context.Context, *kgo.Client, map[string][]int32)) func(context.Context, *kgo.Client, map[string][]int32) {
		return func(ctx context.Context, client *kgo.Client, partitions map[string][]int32) {
			f(ctx, client, partitions)
			s.member.begin()
		}
	}
	options := []kgo.Opt{
		kgo.OnPartitionsAssigned(func(context.Context, *kgo.Client, map[string][]int32) {
			s.member.end()
			s.enlistMember()
		}),
		kgo.OnPartitionsRevoked(leaving(s.revoked)),
		kgo.OnPartitionsLost(leaving(s.lost)),
		kgo.WithHooks(groupWatcher{s}),
	}
	if id := s.instanceID(); id != nil {
		options = append(options, kgo.InstanceID(*id))
	}
	return options
}

// instanceID returns the group.instance.id, or nil. It includes the topic, because each subscription is a member of its own.
func (s *groupSubscription) instanceID() *string {
	if s.config.InstanceID == "" {
		return nil
	}
	return new(s.config.InstanceID + "." + s.topic)
}

// groupWatcher records why the group refuses a subscription.
type groupWatcher struct{ *groupSubscription }

// OnGroupManageError implements kgo.HookGroupManageError. A fenced client keeps its old member id, so it never fences its successor.
func (w groupWatcher) OnGroupManageError(err error) {
	if errors.Is(err, kerr.FencedInstanceID) {
		err = fmt.Errorf("another process has the InstanceID %q, give each process its own: %w", w.config.InstanceID, err)
		if fields := (watermill.LogFields{}); w.logged.worthLogging("fenced", fields) {
			w.logger.Error("Another process has replaced this member of the consumer group", err, fields)
		}
	}
	w.member.mu.Lock()
	defer w.member.mu.Unlock()
	w.member.cause = err
}

// watchJoining logs a long wait for the group, and its end.
func (s *groupSubscription) watchJoining(ctx context.Context) {
	look := time.NewTicker(joinLook)
	defer look.Stop()
	var asked time.Time
	for logged := false; ; {
		select {
		case <-look.C:
		case <-ctx.Done():
			return
		}
		if !s.member.waits() {
			if logged {
				s.logger.Info("Joined the consumer group", nil)
				s.logged.remove(joining{})
			}
			logged = false
			continue
		}
		s.lookForTopic(ctx)
		if lasted, _ := s.member.waited(); lasted >= transport.JoinLimit-coordinatorLook && time.Since(asked) >= coordinatorLook {
			asked = time.Now()
			s.askCoordinator(ctx)
		}
		if lasted, cause := s.member.waited(); lasted >= transport.JoinLimit && !s.symptoms.Explains() {
			if _, due := s.logged.add(joining{}, nil); due {
				s.logger.Error("Waiting to join the consumer group", cause, watermill.LogFields{"waiting_for": lasted.Round(time.Second).String()})
				logged = true
			}
		}
	}
}

// lookForTopic keeps the time without a topic out of the wait. The client answers most looks from its cache.
func (s *groupSubscription) lookForTopic(ctx context.Context) {
	ctx, cancel := context.WithTimeout(ctx, joinLook)
	defer cancel()
	found, err := kadm.NewClient(s.client).ListTopics(ctx, s.topic)
	err = cmp.Or(err, found[s.topic].Err)
	m := &s.member
	m.mu.Lock()
	defer m.mu.Unlock()
	switch {
	case m.since.IsZero():
	case errors.Is(err, kerr.UnknownTopicOrPartition):
		m.noTopic = true
	case m.noTopic:
		m.noTopic, m.since = false, time.Now()
		s.client.ForceMetadataRefresh() // otherwise the client would join only after MetadataMaxAge
	case err != nil:
		m.cause = fmt.Errorf("look for the topic: %w", err)
	}
}

// askCoordinator notes whether Kafka itself keeps the subscription from joining. The client would repeat such a refusal in silence.
func (s *groupSubscription) askCoordinator(ctx context.Context) {
	ctx, cancel := context.WithTimeout(ctx, coordinatorLook)
	defer cancel()
	refusal := ask.GroupRefusal(ctx, s.client, s.config.ConsumerGroup)
	m := &s.member
	m.mu.Lock()
	defer m.mu.Unlock()
	if !m.since.IsZero() && ctx.Err() == nil {
		m.refusal = refusal
	}
}

func (m *membership) begin() {
	m.mu.Lock()
	defer m.mu.Unlock()
	m.since = cmp.Or(m.since, time.Now())
}

func (m *membership) end() {
	m.mu.Lock()
	defer m.mu.Unlock()
	m.since, m.cause, m.refusal, m.noTopic = time.Time{}, nil, nil, false
	m.commitsFail = time.Time{}
}

// noteCommit records the result of a commit, and returns for how long all commits have failed since the member last joined.
func (m *membership) noteCommit(err error) time.Duration {
	m.mu.Lock()
	defer m.mu.Unlock()
	if err == nil {
		m.commitsFail = time.Time{}
		return 0
	}
	m.commitsFail = cmp.Or(m.commitsFail, time.Now())
	return time.Since(m.commitsFail)
}

func (m *membership) waits() bool {
	m.mu.Lock()
	defer m.mu.Unlock()
	return !m.since.IsZero()
}

// waited returns 0 for a member, and while the topic does not exist.
func (m *membership) waited() (lasted time.Duration, cause error) {
	m.mu.Lock()
	defer m.mu.Unlock()
	if m.since.IsZero() || m.noTopic {
		return 0, nil
	}
	return time.Since(m.since), cmp.Or(m.refusal, m.cause, errRebalancing)
}
