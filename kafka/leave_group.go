package kafka

import (
	"context"
	"errors"
	"maps"
	"slices"
	"time"

	"github.com/ThreeDotsLabs/watermill"
	"github.com/twmb/franz-go/pkg/kerr"
	"github.com/twmb/franz-go/pkg/kgo"
	"github.com/twmb/franz-go/pkg/kmsg"
)

const (
	// leavePatience is how long leave waits before it tries the next way to leave the group.
	leavePatience = 2 * time.Second
	// closeOvertime is how long after CloseTimeout the last commit and leaving the group are given up.
	closeOvertime = 3 * time.Second
	// closeCommitTimeout limits the last commit of a closing member. closeCommitPatience limits each try.
	closeCommitTimeout  = 6 * time.Second
	closeCommitPatience = time.Second
	closeCommitPause    = 100 * time.Millisecond // between two tries
)

// commitLast commits before the member leaves. The client does not commit between joining a rebalance and getting its assignment,
// and a slow member can make that time long. The group still accepts commits meanwhile, so commitNow sends the request directly.
func (s *groupSubscription) commitLast() {
	late := time.After(closeCommitTimeout)
	for {
		err := s.commit(closeCommitPatience)
		if inRebalance(err) {
			err = s.commitNow()
		}
		if err == nil {
			return
		}
		if !inRebalance(err) {
			s.notCommitted(err)
			return
		}
		select {
		case <-time.After(closeCommitPause):
		case <-late:
			s.notCommitted(err)
			return
		}
	}
}

// inRebalance reports whether a commit failed because of a running rebalance. Only then can another commit succeed.
func inRebalance(err error) bool {
	return errors.Is(err, context.DeadlineExceeded) || errors.Is(err, kerr.RebalanceInProgress) || errors.Is(err, kerr.IllegalGeneration)
}

func (s *groupSubscription) commitNow() error {
	ctx, cancel := context.WithTimeout(context.Background(), closeCommitPatience)
	defer cancel()
	request := kmsg.NewPtrOffsetCommitRequest()
	request.Group, request.InstanceID = s.config.ConsumerGroup, s.instanceID()
	request.MemberID, request.Generation = s.client.GroupMetadata()
	topic := kmsg.NewOffsetCommitRequestTopic()
	s.mu.Lock()
	topic.Topic, topic.TopicID = s.topic, s.id // the protocol version selects one; a recreated topic refuses the old id
	s.mu.Unlock()
	for number, marked := range s.client.MarkedOffsets()[s.topic] {
		partition := kmsg.NewOffsetCommitRequestTopicPartition()
		partition.Partition, partition.Offset, partition.LeaderEpoch = number, marked.Offset, marked.Epoch
		partition.Metadata = new("")
		topic.Partitions = append(topic.Partitions, partition)
	}
	request.Topics = append(request.Topics, topic)
	s.addMetadata(request, savePatience)
	response, err := request.RequestWith(ctx, s.client)
	if err != nil {
		return err
	}
	return commitError(response)
}

// leave leaves the group and closes the client. During a rebalance the client first waits until all other members have joined,
// for up to rebalanceTimeout. A direct leave request ends that wait at once. If that also fails, leave abandons the client, and
// the group removes the member after the session timeout.
func (s *groupSubscription) leave() {
	closed := make(chan struct{})
	go func() {
		defer close(closed)
		if s.config.InstanceID != "" { // the client leaves a static member in the group, and its partitions would stand
			s.client.AllowRebalance()
			s.client.LeaveGroup()
			s.leaveNow()
		}
		s.client.CloseAllowingRebalance()
	}()
	for _, insist := range []func(){s.leaveNow, s.abandon} {
		select {
		case <-closed:
			return
		case <-time.After(leavePatience):
			insist()
		}
	}
	<-closed
}

func (s *groupSubscription) leaveNow() {
	id, _ := s.client.GroupMetadata()
	if id == "" {
		return
	}
	if _, err := s.requestLeave(context.Background(), id); err != nil {
		s.logger.Info("Cannot leave the consumer group; its partitions move after the session timeout", watermill.LogFields{"error": err.Error()})
	}
}

// requestLeave asks the group to remove the member with that id.
func (s *groupSubscription) requestLeave(ctx context.Context, id string) (*kmsg.LeaveGroupResponse, error) {
	ctx, cancel := context.WithTimeout(ctx, leavePatience)
	defer cancel()
	request := kmsg.NewPtrLeaveGroupRequest()
	request.Group, request.MemberID = s.config.ConsumerGroup, id
	member := kmsg.NewLeaveGroupRequestMember()
	member.MemberID = id // without the instance id, by which a fenced member could remove its successor
	request.Members = append(request.Members, member)
	return request.RequestWith(ctx, s.client)
}

// renew subscribes again in the two cases where the client would never continue reading. In the first, the topic was deleted and
// recreated, so the client sees a different topic. In the second, the group refused to return the offset of a partition that it
// had just assigned.
func (s *groupSubscription) renew(ctx context.Context, fetches kgo.Fetches) {
	var cause error
	remade := false
	fetches.EachError(func(topic string, number int32, err error) {
		if errors.Is(err, kerr.UnknownTopicID) { // from a fetch, or from the group session, which names no topic
			remade, cause = true, err
		}
		if topic != s.topic || number < 0 {
			return
		}
		s.mu.Lock()
		_, begun := s.readOffsets[number]
		s.mu.Unlock()
		if !begun {
			cause = err
		}
	})
	if cause == nil {
		return
	}
	select { // limit the rate, because each renewal causes a rebalance
	case <-time.After(time.Until(s.renewed.Add(s.config.MetadataMaxAge))):
	case <-ctx.Done():
		return
	}
	s.renewed = time.Now()
	s.logger.Info("Subscribing to the topic anew", watermill.LogFields{"cause": cause.Error()})
	s.mu.Lock()
	if remade {
		s.newest, s.initial = nil, nil // StartNewest must skip nothing of the recreated topic
		s.began.Store(0)
	}
	assigned := map[string][]int32{s.topic: slices.Collect(maps.Keys(s.readOffsets))}
	s.mu.Unlock()
	if s.config.ConsumerGroup == "" {
		s.client.PurgeTopicsFromConsuming(s.topic)
		s.lost(ctx, s.client, assigned) // watch assigns them again
		return
	}
	s.revoked(ctx, s.client, assigned) // otherwise running handlers would commit offsets for the recreated topic
	s.client.PurgeTopicsFromConsuming(s.topic)
	s.client.AddConsumeTopics(s.topic)
}
