package kafka

import (
	"context"
	"errors"
	"fmt"
	"strings"
	"time"

	"github.com/ThreeDotsLabs/watermill"
	"github.com/twmb/franz-go/pkg/kerr"
	"github.com/twmb/franz-go/pkg/kgo"
	"github.com/twmb/franz-go/pkg/kmsg"

	"github.com/millrace-go/millrace/internal/offsets"
	"github.com/millrace-go/millrace/internal/transport"
)

// savePatience is how long an ordinary commit waits for the OffsetStore.
const savePatience = 500 * time.Millisecond

// commit commits every handled prefix now.
func (s *groupSubscription) commit(timeout time.Duration) error {
	ctx, cancel := context.WithTimeout(s.withMetadata(context.Background(), min(timeout/2, lastSaveTimeout)), timeout)
	defer cancel()
	return s.client.CommitMarkedOffsets(ctx)
}

func (s *groupSubscription) committed(_ *kgo.Client, _ *kmsg.OffsetCommitRequest, response *kmsg.OffsetCommitResponse, err error) {
	if err == nil {
		err = commitError(response)
	}
	lasted := s.member.noteCommit(err)
	switch {
	case lasted >= transport.JoinLimit && isRefusal(err):
		s.commitsRefused(err, lasted)
	case err != nil:
		s.notCommitted(err)
	}
}

// isRefusal reports whether err is an answer of Kafka that joining the group again does not end.
func isRefusal(err error) bool {
	_, answered := errors.AsType[*kerr.Error](err)
	rebalance := errors.Is(err, kerr.RebalanceInProgress) || errors.Is(err, kerr.IllegalGeneration) || errors.Is(err, kerr.UnknownMemberID)
	return answered && !rebalance
}

// commitsRefused logs a refusal that has outlasted an election, so that an operator must act.
func (s *groupSubscription) commitsRefused(err error, lasted time.Duration) {
	if _, due := s.logged.add("commits refused", nil); due {
		s.symptoms.Error("Kafka refuses the group's commits; handled records are read again after a restart", err,
			watermill.LogFields{"failing_for": lasted.Round(time.Second).String()})
	}
}

// commitError returns the first partition error in the response, or nil.
func commitError(response *kmsg.OffsetCommitResponse) error {
	for _, topic := range response.Topics {
		for _, partition := range topic.Partitions {
			if err := kerr.ErrorForCode(partition.ErrorCode); err != nil {
				return err
			}
		}
	}
	return nil
}

// notCommitted only logs, because a failed commit loses nothing. The next commit covers it, or the messages are delivered again.
func (s *groupSubscription) notCommitted(err error) {
	fields := watermill.LogFields{"error": err.Error()}
	if !errors.Is(err, context.Canceled) && s.logged.worthLogging("commit: "+err.Error(), fields) {
		s.symptoms.Info("Offsets not committed", fields)
	}
}

// commitStarts commits the start offsets. Another member may take a partition over before any record is handled. That member must
// start at the same offset, not at a later end.
func (s *groupSubscription) commitStarts(ctx context.Context, starts map[int32]kgo.EpochOffset) (failed error) {
	if len(starts) == 0 {
		return nil
	}
	ctx, cancel := context.WithTimeout(s.withMetadata(ctx, savePatience), commitTimeout)
	defer cancel()
	s.client.CommitOffsetsSync(ctx, map[string]map[int32]kgo.EpochOffset{s.topic: starts},
		func(client *kgo.Client, request *kmsg.OffsetCommitRequest, response *kmsg.OffsetCommitResponse, err error) {
			s.committed(client, request, response, err)
			if err == nil {
				err = commitError(response)
			}
			if err != nil {
				failed = err
				return
			}
			for number, begun := range starts {
				s.setCommitted(number, begun.Offset)
			}
		})
	return failed
}

// withMetadata returns a context whose commits pass through addMetadata.
func (s *groupSubscription) withMetadata(ctx context.Context, patience time.Duration) context.Context {
	return kgo.PreCommitFnContext(ctx, func(request *kmsg.OffsetCommitRequest) error {
		s.addMetadata(request, patience)
		return nil
	})
}

// addMetadata adds what learnBeginning reads, and then the database's signature. Older programs read only the first part.
//
// The offsets are stored first, so that a kill leaves no gap between the two. If the store takes longer than patience, the
// signature names the older stored offset, and the partition's next reader starts there.
func (s *groupSubscription) addMetadata(request *kmsg.OffsetCommitRequest, patience time.Duration) {
	s.stored.awaitSave(patience)
	for _, topic := range request.Topics {
		for i, partition := range topic.Partitions {
			var parts []string
			if began := s.began.Load(); began >= 0 {
				parts = append(parts, fmt.Sprintf(beganWith, began))
			}
			if commit := s.stored.sign(partition.Partition, partition.Offset); commit.Signed() {
				parts = append(parts, commit.Signature())
			}
			if len(parts) > 0 {
				topic.Partitions[i].Metadata = new(strings.Join(parts, "; "))
			}
		}
	}
}

// fetchedCommits keeps the signatures for adjust, which the client calls next and gives only the offsets.
func (s *groupSubscription) fetchedCommits(_ context.Context, _ *kgo.Client, response *kmsg.OffsetFetchResponse) error {
	commits := map[int32]offsets.Commit{}
	for _, group := range response.Groups {
		for _, topic := range group.Topics {
			for _, partition := range topic.Partitions {
				if partition.Metadata != nil {
					commits[partition.Partition] = offsets.ParseCommit(partition.Offset, *partition.Metadata)
				}
			}
		}
	}
	s.stored.mu.Lock()
	defer s.stored.mu.Unlock()
	s.stored.fetched = commits
	return nil
}

// commitsOf returns the group's commits on the partitions that it has just assigned.
func (s *groupSubscription) commitsOf(partitions map[int32]kgo.Offset) map[int32]offsets.Commit {
	s.stored.mu.Lock()
	defer s.stored.mu.Unlock()
	commits := map[int32]offsets.Commit{}
	for number, offset := range partitions {
		commits[number] = offsets.Commit{At: max(offset.EpochOffset().Offset, offsets.None)}
		if fetched := s.stored.fetched[number]; fetched.Database != "" && s.stored.table != nil {
			commits[number] = fetched
		}
	}
	return commits
}
