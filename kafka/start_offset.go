package kafka

import (
	"context"
	"errors"
	"fmt"
	"maps"
	"time"

	"github.com/ThreeDotsLabs/watermill"
	"github.com/twmb/franz-go/pkg/kadm"
	"github.com/twmb/franz-go/pkg/kerr"
	"github.com/twmb/franz-go/pkg/kgo"

	"github.com/millrace-go/millrace/internal/backoff"
	"github.com/millrace-go/millrace/internal/offsets"
)

// listTimeout limits one request for the offsets of a topic.
const listTimeout = 10 * time.Second

// start is where reading of a partition begins.
type start struct {
	offset kgo.Offset
	at     int64 // the same as a number; -1 = the broker decides
}

func startAt(at int64) start { return start{kgo.NewOffset().At(at), at} }

// ends holds each partition's first offset, its end offset and the offset that StartAt chooses. A partition is missing if its
// leader did not answer.
type ends struct{ first, end, chosen map[int32]int64 }

// open starts consuming. With StartNewest it first notes the end offsets, so that only the records before them are skipped.
func (s *subscription) open(ctx context.Context) {
	if s.config.Start == StartNewest || s.config.ConsumerGroup == "" {
		var now ends
		err := backoff.Retry(ctx, func() (bool, error) {
			var err error
			now, err = s.listEnds(ctx, true)
			if err != nil && ctx.Err() == nil {
				if lasted, due := s.reads.add(joining{}, err); due {
					s.symptoms.Error("Cannot read the topic's first and last offsets; trying again", err,
						watermill.LogFields{"failing_for": lasted.Round(time.Second).String()})
				}
			}
			return true, err
		})
		if err != nil {
			return // ctx has ended
		}
		s.reads.remove(joining{})
		s.mu.Lock()
		s.newest = now.end
		s.mu.Unlock()
		if s.config.ConsumerGroup == "" {
			s.assign(now)
			return
		}
	}
	if s.awaitOwnCommits(ctx, false) {
		s.client.AddConsumeTopics(s.topic)
	}
}

// logIfMissing logs that the topic is missing or forbidden. Otherwise a waiting subscription would look like an idle one.
func (s *subscription) logIfMissing(ctx context.Context) {
	admin := kadm.NewClient(s.client)
	var found kadm.TopicDetails
	err := backoff.Retry(ctx, func() (again bool, err error) {
		found, err = admin.ListTopics(ctx, s.topic)
		return true, err
	})
	if err == nil && found[s.topic].Err != nil {
		s.logger.Info("Waiting for the topic", watermill.LogFields{"cause": found[s.topic].Err.Error()})
	}
}

// assign starts reading every partition that is not read yet. Only a subscription without a group uses it.
func (s *subscription) assign(now ends) {
	starts := map[int32]kgo.Offset{}
	for number := range now.end {
		s.mu.Lock()
		_, known := s.readOffsets[number]
		s.mu.Unlock()
		if !known {
			begin := s.startOf(number, now)
			starts[number] = begin.offset
			s.setReadOffset(number, begin.at)
		}
	}
	s.client.AddConsumePartitions(map[string]map[int32]kgo.Offset{s.topic: starts})
}

// watch looks for added partitions and assigns them.
func (s *subscription) watch(ctx context.Context) {
	again := time.NewTicker(s.config.MetadataMaxAge)
	defer again.Stop()
	for {
		select {
		case <-again.C:
		case <-ctx.Done():
			return
		}
		now, err := s.listEnds(ctx, false)
		if err != nil {
			s.logger.Debug("Partitions not listed", watermill.LogFields{"error": err.Error()})
			continue
		}
		s.assign(now)
	}
}

// adjust chooses the start offsets of the partitions that the group has just assigned.
func (s *subscription) adjust(ctx context.Context, assigned map[string]map[int32]kgo.Offset) (map[string]map[int32]kgo.Offset, error) {
	partitions := assigned[s.topic]
	if len(partitions) == 0 {
		return assigned, nil
	}
	if err := s.learnBeginning(ctx); err != nil {
		return nil, err // the client asks again, in its next session with the group
	}
	commits := s.commitsOf(partitions)
	stored, err := s.recall(ctx, commits)
	if err != nil {
		return nil, err
	}
	now, err := s.endsOf(ctx, partitions)
	if err != nil {
		s.logger.Info("Cannot read the topic's end offsets yet", watermill.LogFields{"error": err.Error()})
	}
	begun, moved := map[int32]kgo.EpochOffset{}, false
	starts := map[int32]int64{}
	for number, offset := range partitions {
		commit := commits[number]
		begin := start{offset, commit.At}
		if commit.At < 0 {
			if begin, err = s.startAgain(number, stored, now); err != nil {
				return nil, err
			}
			if _, hasRead := stored.offsets[number]; !hasRead {
				s.logMissingPast(number, begin)
			}
		} else {
			if at := stored.state.Resume(number, commit); at != commit.At {
				begin = startAt(at)
			}
			begin = s.resume(number, begin, now)
			moved = moved || begin.at != stored.state.Resume(number, commit)
		}
		partitions[number], starts[number] = begin.offset, begin.at
		// An unsigned commit is signed at once. Otherwise it would count as a reset again after a restore.
		if begin.at >= 0 && (begin.at != commit.At || stored.state.Database != "" && !commit.Signed()) {
			begun[number] = kgo.EpochOffset{Epoch: begin.offset.EpochOffset().Epoch, Offset: begin.at}
			moved = moved || commit.At < 0 && s.config.Start == StartNewest
		}
	}
	tracked, err := s.beginAt(ctx, stored, commits, starts)
	if err != nil {
		return nil, err
	}
	for number, at := range starts {
		s.setReadOffset(number, at)
		if at == commits[number].At {
			s.setCommitted(number, at)
		}
	}
	s.stored.track(tracked)
	if err := s.commitStarts(ctx, begun); err != nil && moved {
		return nil, err // otherwise another member could start at a different offset
	}
	s.reads.remove(joining{})
	return assigned, nil
}

// logMissingPast tells a group that begins with the oldest records that older ones are gone. OnLost is not called, because the
// group has not fallen behind.
func (s *subscription) logMissingPast(number int32, begin start) {
	_, explicit := s.config.StartOffsets[number]
	if begin.at <= 0 || explicit || s.config.Start != StartOldest || !s.config.StartAt.IsZero() {
		return
	}
	s.logger.Error("A new consumer misses the records that Kafka has deleted; if it needs the whole past, see `millrace reconcile rebuild`",
		errors.New(Lost{Topic: s.topic, Partition: number, To: begin.at}.String()), watermill.LogFields{"partition": number, "from": 0, "to": begin.at})
}

// endsOf asks for up to listTimeout, until the ends of all given partitions are known. They are needed to detect a committed
// offset that is past the end.
func (s *subscription) endsOf(ctx context.Context, partitions map[int32]kgo.Offset) (now ends, err error) {
	ctx, cancel := context.WithTimeout(ctx, listTimeout)
	defer cancel()
	return now, backoff.Retry(ctx, func() (again bool, err error) {
		now, err = s.listEnds(ctx, false)
		for number := range partitions {
			if _, known := now.first[number]; err == nil && !known {
				err = fmt.Errorf("partition %d: %w", number, kerr.OffsetNotAvailable)
			}
		}
		return true, err
	})
}

// startOf is where a partition without a committed offset begins.
func (s *subscription) startOf(number int32, now ends) start {
	first, known := now.first[number]
	if offset, explicit := s.config.StartOffsets[number]; explicit {
		if !known {
			return start{kgo.NewOffset().At(offset), -1}
		}
		return s.resume(number, startAt(min(offset, now.end[number])), now)
	}
	if !s.config.StartAt.IsZero() {
		if at, ok := now.chosen[number]; ok {
			if known { // if the search finds nothing, kadm asks for the end again, which may be past a record that has just come
				at = min(at, now.end[number])
			}
			return startAt(at)
		}
		return start{kgo.NewOffset().AfterMilli(s.config.StartAt.UnixMilli()), -1}
	}
	s.mu.Lock()
	end, there := s.newest[number]
	s.mu.Unlock()
	if there && s.config.Start == StartNewest {
		return startAt(max(end, first)) // the group has no offset yet, so deleted records are not reported as lost
	}
	return startAtFirst(number, now)
}

func startAtFirst(number int32, now ends) start {
	first, known := now.first[number]
	if !known {
		return start{kgo.NewOffset().AtStart(), -1}
	}
	return startAt(first)
}

// resume returns where reading continues. It goes to the first record, and reports that, in two cases: the next records were
// deleted, or the committed offset is past the end.
func (s *subscription) resume(number int32, from start, now ends) start {
	first, known := now.first[number]
	if known && from.at < first {
		s.report(Lost{Topic: s.topic, Partition: number, From: from.at, To: first})
		return startAt(first)
	}
	if known && from.at > now.end[number] {
		s.logger.Error("The committed offset is past the end of the partition: the topic was made anew or has lost records; all of it is read",
			kerr.OffsetOutOfRange, watermill.LogFields{"partition": number, "offset": from.at, "end": now.end[number]})
		return startAt(first) // the client would continue at the end, and the stale offset would later skip records
	}
	return from
}

// listEnds asks the brokers for the ends of the topic's partitions. If all is true, an error for one partition fails the call.
func (s *subscription) listEnds(ctx context.Context, all bool) (ends, error) {
	ctx, cancel := context.WithTimeout(ctx, listTimeout)
	defer cancel()
	admin := kadm.NewClient(s.client)
	var found ends
	var err error
	if found.first, err = s.listed(all)(admin.ListStartOffsets(ctx, s.topic)); err != nil {
		return ends{}, err
	}
	if found.end, err = s.listed(all)(admin.ListEndOffsets(ctx, s.topic)); err != nil {
		return ends{}, err
	}
	if !s.config.StartAt.IsZero() {
		if found.chosen, err = s.listed(all)(admin.ListOffsetsAfterMilli(ctx, s.config.StartAt.UnixMilli(), s.topic)); err != nil {
			return ends{}, err
		}
	}
	for number := range found.first { // both or none
		if _, ok := found.end[number]; !ok {
			delete(found.first, number)
		}
	}
	return found, nil
}

// listed returns a function that extracts the offsets from a broker's answer. A missing topic has no offsets.
func (s *subscription) listed(all bool) func(kadm.ListedOffsets, error) (map[int32]int64, error) {
	return func(answer kadm.ListedOffsets, err error) (map[int32]int64, error) {
		if err != nil {
			return nil, err
		}
		offsets := map[int32]int64{}
		for number, listed := range answer[s.topic] {
			switch {
			case listed.Err == nil:
				offsets[number] = listed.Offset
			case all && !errors.Is(listed.Err, kerr.UnknownTopicOrPartition):
				return nil, listed.Err
			}
		}
		return offsets, nil
	}
}

// beganWith is the metadata that a StartNewest group stores with each committed offset.
const beganWith = "began with partitions: %d"

// learnBeginning reads how many partitions the topic had when the group began. Partitions added since then must be read from
// their first record. A member that joins later has no other way to recognise them.
func (s *subscription) learnBeginning(ctx context.Context) error {
	if s.config.Start != StartNewest || s.began.Load() >= 0 {
		return nil
	}
	ctx, cancel := context.WithTimeout(ctx, listTimeout)
	defer cancel()
	committed, err := kadm.NewClient(s.client).FetchOffsets(ctx, s.config.ConsumerGroup)
	if err != nil {
		return fmt.Errorf("offsets of the group: %w", err)
	}
	s.mu.Lock()
	defer s.mu.Unlock()
	began := int64(len(s.newest))
	for _, offset := range committed[s.topic] {
		var said int64
		if _, err := fmt.Sscanf(offset.Metadata, beganWith, &said); err == nil {
			began = min(began, said)
		}
	}
	s.began.Store(began)
	maps.DeleteFunc(s.newest, func(number int32, _ int64) bool { return int64(number) >= began })
	s.initial = map[int32]int64{}
	maps.Copy(s.initial, s.newest)
	for number, offset := range committed[s.topic] {
		if offset.Err == nil && offset.At >= 0 {
			s.initial[number] = offset.At
			// A database without offsets has none of the effects behind a signed commit.
			if commit := offsets.ParseCommit(offset.At, offset.Metadata); commit.Signed() && s.stored.table != nil {
				s.initial[number] = commit.Began
			}
		}
	}
	return nil
}
