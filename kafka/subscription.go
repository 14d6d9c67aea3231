package kafka

import (
	"context"
	"errors"
	"maps"
	"slices"
	"sync"
	"sync/atomic"
	"time"

	"github.com/ThreeDotsLabs/watermill"
	"github.com/ThreeDotsLabs/watermill/message"
	"github.com/twmb/franz-go/pkg/kgo"

	"github.com/millrace-go/millrace/internal/consumer/activity"
	"github.com/millrace-go/millrace/internal/process/backoff"
	"github.com/millrace-go/millrace/internal/transport"
	"github.com/millrace-go/millrace/kafka/internal/contact"
)

const (
	// commitTimeout limits the last commit before a partition is released.
	commitTimeout = 10 * time.Second
	// patience is how long fetching waits for a full partition before it continues with the other partitions.
	patience = 100 * time.Millisecond
	// minFetchPause and maxFetchPause bound the pause after a fetch that returned only errors. franz-go itself repeats a refused
	// fetch as soon as its error is polled.
	minFetchPause = 20 * time.Millisecond
	maxFetchPause = time.Second
)

// subscription is one member of the group on one topic: run polls, the workers deliver.
type subscription struct {
	config SubscriberConfig
	topic  string
	logger watermill.LoggerAdapter
	client *kgo.Client
	// abandon cancels all requests of the client.
	abandon  context.CancelFunc
	output   chan *message.Message
	ready    *chainQueue
	activity *activity.Consumer // nil in a hand-built chain

	// aside waits for the answers to messages that have stepped aside, and spare is their transport.Place.Spare.
	aside sync.WaitGroup
	spare chan struct{}
	// taker is nil unless the consumer takes slices. Chains then wait in sliceable, and in ready only for a record that a slice has left.
	taker     transport.Taker
	sliceable *chainQueue
	// drained wakes fetching when a full partition has room again.
	drained chan struct{}

	// late is closed when Close stops waiting for handlers.
	late chan struct{}

	reads    failures // for Health
	logged   failures
	symptoms *contact.Logger
	stored   *storedOffsets
	member   membership

	began   atomic.Int64 // see learnBeginning; -1 = not known
	share   atomic.Int64 // bytes a partition may have in flight
	renewed time.Time    // owned by poll

	mu          sync.Mutex
	id          [16]byte              // of the topic that was fetched from last
	newest      map[int32]int64       // end offsets when the subscription began
	initial     map[int32]int64       // for OffsetStore.LoadOffsets; replaced, never changed
	partitions  map[int32]*partition  // assigned partitions that have returned records
	readOffsets map[int32]*readOffset // all assigned partitions
}

func newSubscription(config SubscriberConfig, topic string, logger watermill.LoggerAdapter) (*subscription, error) {
	s := &subscription{
		config:      config,
		topic:       topic,
		logger:      logger.With(watermill.LogFields{"topic": topic, "consumer_group": config.ConsumerGroup}),
		output:      make(chan *message.Message),
		ready:       newChainQueue(),
		spare:       make(chan struct{}, config.Parallelism),
		sliceable:   newChainQueue(),
		drained:     make(chan struct{}, 1),
		late:        make(chan struct{}),
		partitions:  map[int32]*partition{},
		stored:      newStoredOffsets(config),
		readOffsets: map[int32]*readOffset{},
	}
	s.symptoms = &contact.Logger{LoggerAdapter: s.logger}
	s.share.Store(config.MaxInFlightBytes)
	s.began.Store(-1)
	base, abandon := context.WithCancel(context.Background())
	s.abandon = abandon
	fetched := int32(min(max(config.MaxInFlightBytes/4, 64<<10), 50<<20))
	options := append(config.Connection.Options(s.symptoms),
		kgo.WithContext(s.withMetadata(base, savePatience)),
		kgo.WithHooks(readWatcher{&s.reads}, s.symptoms),
		kgo.ConsumeStartOffset(kgo.NewOffset().AtStart()), // for partitions added later; start_offset.go decides for the others
		// When an offset becomes invalid, only reading from the start is sure to skip no record.
		kgo.ConsumeResetOffset(kgo.NewOffset().AtStart()),
		kgo.FetchMaxWait(500*time.Millisecond), // a resumed partition joins the next fetch
		kgo.FetchMaxBytes(fetched),
		kgo.FetchMaxPartitionBytes(min(fetched, 1<<20)),
		kgo.MetadataMinAge(min(config.MetadataMaxAge, 5*time.Second)),
		kgo.MetadataMaxAge(config.MetadataMaxAge),
		kgo.KeepControlRecords(), // a transaction marker has an offset, and commits must move past it
	)
	if config.ReadCommitted {
		options = append(options, kgo.FetchIsolationLevel(kgo.ReadCommitted()))
	}
	if config.ConsumerGroup != "" {
		options = append(options,
			kgo.ConsumerGroup(config.ConsumerGroup),
			// Kafka refuses a member that shares no strategy with the group. sarama offers only range by default.
			kgo.Balancers(kgo.CooperativeStickyBalancer(), kgo.RangeBalancer(), kgo.RoundRobinBalancer()),
			kgo.SessionTimeout(config.SessionTimeout),
			kgo.RebalanceTimeout(rebalanceTimeout),
			kgo.BlockRebalanceOnPoll(), // polled records must be in s.partitions before a rebalance callback runs
			kgo.AutoCommitMarks(),
			kgo.AutoCommitInterval(config.CommitInterval),
			kgo.AutoCommitCallback(s.committed),
			kgo.OnOffsetsFetched(s.fetchedCommits),
			kgo.AdjustFetchOffsetsFn(s.adjust),
		)
		options = append(options, s.groupOptions()...)
	}
	var err error
	if s.client, err = kgo.NewClient(options...); err != nil {
		abandon()
	}
	return s, err
}

// run serves the subscription until ctx is done or closing is closed.
func (s *subscription) run(ctx context.Context, closing <-chan struct{}) {
	s.logger.Info("Subscribed", nil)
	var workers sync.WaitGroup
	for range s.config.Parallelism {
		workers.Go(s.work)
	}
	if s.taker != nil {
		for range min(transport.SlicesAtOnce, s.config.Parallelism) {
			workers.Go(s.offerSlices)
		}
	}
	polling, stop := context.WithCancel(ctx)
	var stopper sync.WaitGroup
	stopper.Go(func() {
		select {
		case <-closing:
		case <-polling.Done():
		}
		stop()
		time.AfterFunc(s.config.CloseTimeout, func() { close(s.late) })
		time.AfterFunc(s.config.CloseTimeout+closeOvertime, s.abandon)
	})
	stopper.Go(func() { s.logIfMissing(polling) })
	stopper.Go(func() { s.watchJoining(polling) })
	stopKeeping := s.keepOffsets(ctx)
	s.open(polling)
	if s.config.ConsumerGroup == "" {
		stopper.Go(func() { s.watch(polling) })
	}
	s.poll(ctx, polling)
	stop()
	stopper.Wait()

	// The partitions stay in s.partitions, because a rebalance during Close must also wait for their handlers.
	s.release(s.allPartitions(), s.config.CloseTimeout)
	s.ready.close()
	s.sliceable.close()
	workers.Wait()
	s.aside.Wait()
	s.commitLast()
	workers.Go(stopKeeping) // a slow store must not delay the hand-over
	s.leave()
	workers.Wait()
	s.abandon()
	s.logger.Info("Unsubscribed", nil)
}

// poll takes records as fast as partitions have room for them. Messages carry the values of ctx.
func (s *subscription) poll(ctx, polling context.Context) {
	failures := 0
	turn := s.stored.nextTurn(polling)
	for polling.Err() == nil {
		s.makeRoom(turn)
		fetches := s.client.PollRecords(turn, s.config.MaxInFlight)
		refuse := false
		if polling.Err() == nil {
			s.dispatch(ctx, fetches)
			if turn.Err() != nil && errors.Is(fetches.Err0(), context.Canceled) { // such a poll blocks rebalances too
				refuse = s.seek()
				turn = s.stored.nextTurn(polling)
			}
		}
		s.client.AllowRebalance()
		if fetches.IsClientClosed() {
			return
		}
		if refuse {
			s.standBack(polling)
		}
		s.renew(polling, fetches)
		if fetches.Err() == nil || !fetches.Empty() {
			failures = 0
			continue
		}
		_ = backoff.Sleep(polling, backoff.Doubled(failures, minFetchPause, maxFetchPause)) // the loop's condition looks at polling
		failures++
	}
}

// makeRoom waits briefly for full partitions and then pauses them, so they do not block the others. If all partitions are full it
// only waits, because a pause discards the prefetched records.
func (s *subscription) makeRoom(ctx context.Context) {
	var late <-chan time.Time
	for full := s.full(); len(full) > 0; full = s.full() {
		if late == nil && s.hasOthers(full) {
			late = time.After(patience)
		}
		select {
		case <-s.drained:
		case <-late:
			for _, p := range full {
				p.pause()
			}
		case <-ctx.Done():
			return
		}
	}
}

func (s *subscription) full() []*partition {
	s.mu.Lock()
	defer s.mu.Unlock()
	var full []*partition
	for _, p := range s.partitions {
		if p.isFull() {
			full = append(full, p)
		}
	}
	return full
}

// hasOthers reports whether the member may have partitions that are not full.
func (s *subscription) hasOthers(full []*partition) bool {
	s.mu.Lock()
	defer s.mu.Unlock()
	return len(full) != len(s.readOffsets)
}

func (s *subscription) dispatch(ctx context.Context, fetches kgo.Fetches) {
	fetches.EachError(s.fetchFailed)
	fetches.EachTopic(func(fetched kgo.FetchTopic) {
		s.mu.Lock()
		defer s.mu.Unlock()
		if fetched.TopicID != [16]byte{} {
			s.id = fetched.TopicID
		}
	})
	fetches.EachPartition(func(fetched kgo.FetchTopicPartition) {
		if len(fetched.Records) == 0 {
			return
		}
		s.reads.remove(readingPartition(fetched.Partition), joining{})
		s.follow(fetched.FetchPartition)
		s.mu.Lock()
		p, ok := s.partitions[fetched.Partition]
		if !ok {
			p = newPartition(ctx, s, fetched.Partition)
			s.partitions[fetched.Partition] = p
		}
		s.mu.Unlock()
		p.add(fetched.Records)
	})
}

// revoked hands partitions over to other members. It waits for running handlers and commits their offsets.
func (s *subscription) revoked(_ context.Context, _ *kgo.Client, revoked map[string][]int32) {
	s.release(s.take(revoked[s.topic]), s.config.HandOverTimeout)
	if err := s.commit(commitTimeout); err != nil {
		s.notCommitted(err)
	}
}

// lost drops partitions without a commit, because they may already belong to other members.
func (s *subscription) lost(_ context.Context, _ *kgo.Client, lost map[string][]int32) {
	for _, p := range s.take(lost[s.topic]) {
		p.stop()
		p.drop()
	}
}

// take removes the partitions from the subscription and returns them.
func (s *subscription) take(numbers []int32) []*partition {
	s.mu.Lock()
	defer s.mu.Unlock()
	var taken []*partition
	for _, number := range numbers {
		if p, ok := s.partitions[number]; ok {
			taken = append(taken, p)
			delete(s.partitions, number)
		}
		delete(s.readOffsets, number)
	}
	s.divide()
	s.stored.leave(numbers)
	return taken
}

func (s *subscription) allPartitions() []*partition {
	s.mu.Lock()
	defer s.mu.Unlock()
	return slices.Collect(maps.Values(s.partitions))
}

// release stops the partitions, waits up to timeout for their running handlers, and then drops the partitions.
func (s *subscription) release(partitions []*partition, timeout time.Duration) {
	for _, p := range partitions {
		p.stop()
	}
	late := time.After(timeout)
	unfinished := 0
	for _, p := range partitions {
		select {
		case <-p.idle:
		case <-late:
			late = time.After(0)
		case <-s.late:
		}
		unfinished += p.drop()
	}
	if unfinished > 0 {
		s.logger.Error("Messages not finished in time, they will be delivered again", context.DeadlineExceeded,
			watermill.LogFields{"messages": unfinished, "timeout": timeout.String()})
	}
}
