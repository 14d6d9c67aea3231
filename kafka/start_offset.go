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

	"github.com/millrace-go/millrace/internal/offsets"
	"github.com/millrace-go/millrace/internal/process/backoff"
)

// listTimeout limits one request for the offsets of a topic.
const listTimeout = 10 * time.Second

// ends holds each partition's first offset, its high watermark and the offset that StartAt chooses. A partition is missing if its
// leader did not answer.
type ends struct{ first, end, chosen map[int32]int64 }

// open starts consuming. With StartNewest it first notes the stable offsets, so that only the records before them are skipped.
func (s *groupSubscription) open(ctx context.Context) {
	if s.config.Start == StartNewest || s.config.ConsumerGroup == "" {
		var now ends
		var newest map[int32]int64
		err := backoff.Retry(ctx, func() (bool, error) {
			var err error
			if now, err = s.listEnds(ctx, true); err == nil {
				newest, err = s.lowerToStable(ctx, now.end)
			}
			if err == nil && s.config.ConsumerGroup != "" {
				err = s.lowerToSubscribe(ctx, newest)
			}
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
		s.newest = newest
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

// lowerToStable returns end offsets that lie before each open transaction. Its records do not exist for a consumer yet, and a later start
// would deliver only a part of them.
func (s *groupSubscription) lowerToStable(ctx context.Context, end map[int32]int64) (map[int32]int64, error) {
	ctx, cancel := context.WithTimeout(ctx, listTimeout)
	defer cancel()
	stable, err := s.listed(true)(kadm.NewClient(s.client).ListCommittedOffsets(ctx, s.topic))
	lowered := maps.Clone(end)
	for number, offset := range stable {
		if known, ok := end[number]; ok {
			lowered[number] = min(known, offset)
		}
	}
	return lowered, err
}

// lowerToSubscribe moves end offsets back to the first record that was written after Subscribe, because the brokers may have answered
// late. A timestamp in the future says nothing about when its record was written.
func (s *groupSubscription) lowerToSubscribe(ctx context.Context, end map[int32]int64) error {
	ctx, cancel := context.WithTimeout(ctx, listTimeout)
	defer cancel()
	later, err := kadm.NewClient(s.client).ListOffsetsAfterMilli(ctx, s.subscribed.UnixMilli()+1, s.topic)
	first, err := s.listed(true)(later, err)
	for number, offset := range first {
		if known, ok := end[number]; ok && offset >= 0 && later[s.topic][number].Timestamp <= time.Now().UnixMilli() {
			end[number] = min(known, offset)
		}
	}
	return err
}

// logIfMissing logs that the topic is missing or forbidden. Otherwise a waiting subscription would look like an idle one.
func (s *groupSubscription) logIfMissing(ctx context.Context) {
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
func (s *groupSubscription) assign(now ends) {
	starts := map[int32]kgo.Offset{}
	for number := range now.end {
		s.mu.Lock()
		_, known := s.readOffsets[number]
		s.mu.Unlock()
		if !known {
			none := offsets.Commit{At: offsets.None}
			begin := offsets.State{}.Start(s.describe(number, none, recalled{}, now))
			s.logStart(number, none, begin)
			starts[number] = s.clientOffset(number, begin.At)
			s.setReadOffset(number, begin.At)
		}
	}
	s.client.AddConsumePartitions(map[string]map[int32]kgo.Offset{s.topic: starts})
}

// watch looks for added partitions and assigns them.
func (s *groupSubscription) watch(ctx context.Context) {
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
func (s *groupSubscription) adjust(ctx context.Context, assigned map[string]map[int32]kgo.Offset) (map[string]map[int32]kgo.Offset, error) {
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
	starts := map[int32]offsets.Start{}
	for number := range partitions {
		commit := commits[number]
		facts := s.describe(number, commit, stored, now)
		_, hasRead := stored.state.Rows[number]
		if hasRead = hasRead || facts.Copy >= 0; commit.At < 0 && hasRead && facts.Log == nil { // a loss would not be noticed
			return nil, fmt.Errorf("partition %d: %w", number, kerr.OffsetNotAvailable)
		}
		begin := stored.state.Start(facts)
		starts[number] = begin
		if commit.At < 0 && facts.Copy < 0 && begin.Spared.Len() == 0 {
			s.logMissingPast(number, begin.At)
			if facts.Log != nil && begin.At >= 0 && begin.At < facts.Log.To {
				s.logger.Info("A new consumer begins", watermill.LogFields{"partition": number, "past_events": facts.Log.To - begin.At})
			}
		}
		if commit.At < 0 || begin.At != commit.At {
			partitions[number] = s.clientOffset(number, begin.At)
		}
		// A commit is signed at once for this database and this id. Otherwise it would count as a reset or a move again.
		if begin.At >= 0 && (begin.At != commit.At || stored.signs(begin) && (!commit.Signed() || begin.Recovery != nil || begin.Stale)) {
			begun[number] = kgo.EpochOffset{Epoch: partitions[number].EpochOffset().Epoch, Offset: begin.At}
			moved = moved || commit.At < 0 && s.config.Start == StartNewest || commit.At >= 0 && (begin.PastEnd || begin.Stale || begin.Lost.Len() > 0)
		}
	}
	tracked, err := s.beginAt(ctx, stored, commits, starts)
	if err != nil {
		return nil, err
	}
	for number, begin := range starts {
		s.setReadOffset(number, begin.At)
		if begin.At == commits[number].At {
			s.setCommitted(number, begin.At)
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
func (s *groupSubscription) logMissingPast(number int32, at int64) {
	_, explicit := s.config.StartOffsets[number]
	if at <= 0 || explicit || s.config.Start != StartOldest || !s.config.StartAt.IsZero() {
		return
	}
	s.logger.Error("A new consumer misses the records that Kafka has deleted; if it needs the whole past, see `millrace reconcile rebuild`",
		errors.New(Lost{Topic: s.topic, Partition: number, To: at}.String()), watermill.LogFields{"partition": number, "from": 0, "to": at})
}

// endsOf asks for up to listTimeout, until the ends of all given partitions are known. They are needed to detect a committed
// offset that is past the end.
func (s *groupSubscription) endsOf(ctx context.Context, partitions map[int32]kgo.Offset) (now ends, err error) {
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

// describe gathers what offsets.State.Start needs to know about a partition.
func (s *groupSubscription) describe(number int32, commit offsets.Commit, r recalled, now ends) offsets.Partition {
	p := offsets.Partition{Number: number, TopicID: r.topicID, Commit: commit, Copy: offsets.None, Setting: offsets.None}
	if first, known := now.first[number]; known {
		p.Log, p.Setting = &offsets.Range{From: first, To: now.end[number]}, first
	}
	if stored, found := r.offsets[number]; found {
		p.Copy = stored
	}
	asked, known := s.config.StartOffsets[number]
	switch {
	case known:
	case !s.config.StartAt.IsZero():
		if asked, known = now.chosen[number]; !known {
			p.Setting = offsets.None
		} else if p.Log == nil {
			p.Setting = asked
		}
	case s.config.Start == StartNewest:
		p.Newest = true
		s.mu.Lock()
		defer s.mu.Unlock()
		// A store that lacks the partition shows that it was added, or the topic recreated, after the group began.
		if end, there := s.newest[number]; there && !r.loaded {
			p.Setting = max(end, p.Setting) // the group has no offset yet, so deleted records are not reported as lost
		}
	}
	if known && p.Log != nil { // if a search by time finds nothing, kadm asks for the end again, which may be past a new record
		p.Setting = min(asked, p.Log.To)
	}
	return p
}

// clientOffset returns a start for the client. If that is not known, the broker applies the settings.
func (s *groupSubscription) clientOffset(number int32, at int64) kgo.Offset {
	switch explicit, isExplicit := s.config.StartOffsets[number]; {
	case at >= 0:
		return kgo.NewOffset().At(at)
	case isExplicit:
		return kgo.NewOffset().At(explicit)
	case !s.config.StartAt.IsZero():
		return kgo.NewOffset().AfterMilli(s.config.StartAt.UnixMilli())
	}
	return kgo.NewOffset().AtStart()
}

// listEnds asks the brokers for the ends of the topic's partitions. If all is true, an error for one partition fails the call.
func (s *groupSubscription) listEnds(ctx context.Context, all bool) (ends, error) {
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
func (s *groupSubscription) listed(all bool) func(kadm.ListedOffsets, error) (map[int32]int64, error) {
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
func (s *groupSubscription) learnBeginning(ctx context.Context) error {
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
