package kafka

import (
	"context"
	"errors"
	"fmt"
	"maps"
	"slices"
	"strconv"
	"strings"

	"github.com/ThreeDotsLabs/watermill"
	"github.com/twmb/franz-go/pkg/kadm"
	"github.com/twmb/franz-go/pkg/kerr"
	"github.com/twmb/franz-go/pkg/kgo"

	"github.com/millrace-go/millrace/internal/format/suggest"
	"github.com/millrace-go/millrace/internal/offsets"
	"github.com/millrace-go/millrace/internal/process/backoff"
)

var errForeign = errors.New("a consumer of another database committed it, or this database was dropped and created again. " +
	"If there is another database, give each database its own consumer group. " +
	"Once the other consumer has left, reconcile, and reset the group's offsets to the first records that this database lacks")

// awaitState asks the database what it holds, until it answers. Reading earlier could put new events before lost ones. The state
// is zero if commits cannot be signed yet. A signed commit is never taken unchecked, because the next commit would replace it.
func (s *groupSubscription) awaitState(ctx context.Context, topicID string, commits map[int32]offsets.Commit) (state offsets.State, err error) {
	if s.stored.table == nil {
		return state, nil
	}
	signed := slices.ContainsFunc(slices.Collect(maps.Values(commits)), func(c offsets.Commit) bool { return c.Database != "" })
	err = backoff.Retry(ctx, func() (bool, error) {
		loaded, err := s.loadState(ctx, topicID)
		switch {
		case err == nil:
			state = loaded
		case unsupported(err) && !signed:
			s.logStoreError(err)
			return false, nil
		case ctx.Err() == nil:
			s.stored.hold(commits, false)
			if fields := (watermill.LogFields{}); s.logged.worthLogging("state", fields) {
				s.logger.Error("Partitions wait until their offsets can be compared with the database", err, fields)
			}
		}
		return true, err
	})
	s.stored.hold(nil, false)
	if err == nil && s.refuses(state, commits) {
		s.stored.refuse()
		return state, errForeign
	}
	return state, err
}

func (s *groupSubscription) loadState(ctx context.Context, topicID string) (offsets.State, error) {
	return askStore(ctx, func(ctx context.Context) (offsets.State, error) {
		return s.stored.table.Load(ctx, s.storedTopic(topicID))
	})
}

// seek asks poll to read a partition from another offset.
type seek struct{ from, to *storedOffset }

// examine decides where running partitions continue, as if they had just been committed and assigned. They start again even at the
// same offset, because records after it may have been handled, and their effects lost. After an error the next check returns here.
func (s *groupSubscription) examine(ctx context.Context, byTopicID map[string]progress) {
	for topicID, partitions := range byTopicID {
		state, err := s.loadState(ctx, topicID)
		if err != nil {
			s.logStoreError(err)
			continue
		}
		commits, starts := map[int32]offsets.Commit{}, map[int32]offsets.Start{}
		for number, step := range partitions {
			commits[number] = step.commit
			starts[number] = state.Start(offsets.Partition{Number: number, TopicID: topicID, Commit: step.commit})
		}
		if s.refuses(state, commits) {
			s.stored.refuse()
			continue
		}
		tracked, err := s.beginAt(ctx, recalled{topicID: topicID, state: state}, commits, starts)
		s.logStoreError(err)
		s.stored.mu.Lock()
		for number, to := range tracked {
			s.stored.seeks[number] = seek{partitions[number].storedOffset, to}
			s.stored.wakePoll()
		}
		s.stored.mu.Unlock()
	}
}

// untilSeek returns a context that ends when poll has to call seek.
func (o *storedOffsets) untilSeek(ctx context.Context) context.Context {
	o.mu.Lock()
	defer o.mu.Unlock()
	ctx, o.wakePoll = context.WithCancel(ctx)
	if len(o.seeks) > 0 || o.refusing {
		o.wakePoll()
	}
	return ctx
}

// seek moves the partitions that examine has chosen, and reports whether the subscription must stand back. No rebalance may run.
func (s *groupSubscription) seek() (refuse bool) {
	s.stored.mu.Lock()
	seeks, moved := maps.Clone(s.stored.seeks), map[int32]*storedOffset{}
	for number, seek := range seeks {
		if s.stored.partitions[number] == seek.from && !seek.from.left {
			moved[number] = seek.to
		}
	}
	refuse, s.stored.refusing = s.stored.refusing, false
	s.stored.mu.Unlock()

	s.workers.Release(s.config.HandOverTimeout, s.take(slices.Collect(maps.Keys(moved)))...)
	s.stored.track(moved)
	starts := map[int32]kgo.EpochOffset{}
	for number, p := range moved {
		s.setReadOffset(number, p.start)
		starts[number] = kgo.EpochOffset{Epoch: -1, Offset: p.start}
	}
	s.client.SetOffsets(map[string]map[int32]kgo.EpochOffset{s.topic: starts})

	s.stored.mu.Lock()
	defer s.stored.mu.Unlock()
	maps.DeleteFunc(s.stored.seeks, func(number int32, waiting seek) bool { return waiting == seeks[number] })
	return refuse
}

// refuses reports whether RefuseForeignOffsets forbids reading, and logs it.
func (s *groupSubscription) refuses(state offsets.State, commits map[int32]offsets.Commit) bool {
	if !s.config.RefuseForeignOffsets {
		return false
	}
	foreign := maps.Clone(commits)
	maps.DeleteFunc(foreign, func(_ int32, commit offsets.Commit) bool { return !state.Foreign(commit) })
	s.stored.hold(foreign, true)
	if len(foreign) == 0 {
		return false
	}
	partitions := slices.Sorted(maps.Keys(foreign))
	command := s.resetCommand(partitions)
	fields := watermill.LogFields{"partitions": partitions}
	if s.logged.worthLogging(command, fields) { // a member first sees only its own partitions, and then logs the command for all
		s.logger.Error("The committed offset is another database's; the topic is not read", fmt.Errorf("%w. If this database was "+
			"created again, stop the consumer, and reset the group to continue after the old database's events: %s", errForeign, command), fields)
	}
	return true
}

// resetCommand returns the command of Kafka's tool that commits the same offsets again, without their signatures. A reset to the latest
// offsets would skip the events that were sent since. The command names the partitions, because the tool moves a partition without a
// commit to its end.
func (s *groupSubscription) resetCommand(partitions []int32) string {
	numbers := make([]string, len(partitions))
	for i, number := range partitions {
		numbers[i] = strconv.Itoa(int(number))
	}
	connection := s.config.Connection
	command := fmt.Sprintf("kafka-consumer-groups.sh --bootstrap-server %s --group %s --topic %s:%s --reset-offsets --to-current --execute",
		suggest.ShellWord(strings.Join(connection.addresses(), ",")), suggest.ShellWord(s.config.ConsumerGroup), s.topic, strings.Join(numbers, ","))
	if connection.TLS != nil || connection.ReadTLS != nil || connection.mechanism() != nil {
		command += " --command-config YOUR_LOGIN.properties"
	}
	return command
}

func (o *storedOffsets) refuse() {
	o.mu.Lock()
	defer o.mu.Unlock()
	o.refusing = true
	o.wakePoll()
}

func (o *storedOffsets) hold(commits map[int32]offsets.Commit, foreign bool) {
	held := map[int32]PartitionStats{}
	for number, commit := range commits {
		if commit.At >= 0 {
			held[number] = PartitionStats{Committed: commit.At, Handled: commit.At, Start: commit.At, Foreign: foreign}
		}
	}
	o.mu.Lock()
	defer o.mu.Unlock()
	o.held = held
}

func (o *storedOffsets) heldBack() map[int32]PartitionStats {
	o.mu.Lock()
	defer o.mu.Unlock()
	return o.held
}

// standBack gives up all partitions until the other database's commits are gone.
func (s *groupSubscription) standBack(ctx context.Context) {
	s.mu.Lock()
	assigned := map[string][]int32{s.topic: slices.Collect(maps.Keys(s.readOffsets))}
	s.mu.Unlock()
	s.revoked(ctx, s.client, assigned)
	s.client.PurgeTopicsFromConsuming(s.topic)
	if s.awaitOwnCommits(ctx, true) {
		s.client.AddConsumeTopics(s.topic)
	}
}

// awaitOwnCommits waits while RefuseForeignOffsets forbids reading. It needs no membership, so the group is not disturbed and an
// operator can reset it. It returns false if ctx has ended.
func (s *groupSubscription) awaitOwnCommits(ctx context.Context, refused bool) bool {
	for s.config.RefuseForeignOffsets {
		state, commits, err := s.lookAtCommits(ctx)
		if err == nil {
			refused = s.refuses(state, commits)
		} else {
			s.logger.Debug("Offsets not compared with the database", watermill.LogFields{"error": err.Error()})
		}
		if !refused { // after an error, adjust compares again
			break
		}
		s.member.end() // it does not wait for the group
		if backoff.Sleep(ctx, s.config.CommitInterval) != nil {
			return false
		}
	}
	s.member.begin()
	s.stored.mu.Lock()
	defer s.stored.mu.Unlock()
	s.stored.refusing = false
	return true
}

func (s *groupSubscription) lookAtCommits(ctx context.Context) (offsets.State, map[int32]offsets.Commit, error) {
	ctx, cancel := context.WithTimeout(ctx, listTimeout)
	defer cancel()
	fetched, err := kadm.NewClient(s.client).FetchOffsets(ctx, s.config.ConsumerGroup)
	if err != nil && !errors.Is(err, kerr.GroupIDNotFound) {
		return offsets.State{}, nil, err
	}
	commits := map[int32]offsets.Commit{}
	for number, offset := range fetched[s.topic] {
		commits[number] = offsets.ParseCommit(offset.At, offset.Metadata)
	}
	state, err := s.loadState(ctx, "") // only the database's id matters
	return state, commits, err
}
