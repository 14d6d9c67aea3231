package kafka

// This file runs one call of Subscriber.Subscribe. A franz-go client joins the consumer group and fetches records. dispatch adds them
// to package keyqueue, whose workers deliver them as Watermill messages, in order for each key. Begin with run.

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
	"github.com/millrace-go/millrace/internal/process/logkeys"
	"github.com/millrace-go/millrace/internal/transport"
	"github.com/millrace-go/millrace/internal/transport/keyqueue"
	"github.com/millrace-go/millrace/internal/transport/records"
	"github.com/millrace-go/millrace/kafka/internal/contact"
)

const (
	// commitTimeout limits the last commit before a partition is released.
	commitTimeout = 10 * time.Second
	// fetchWait is how long a broker holds a fetch that finds no record. A partition that is resumed during a fetch must wait for the
	// next fetch, and so for up to this time.
	fetchWait = 500 * time.Millisecond
	// minFetchPause and maxFetchPause bound the pause after a fetch that returned only errors. Without the pause, franz-go would repeat
	// a refused fetch at once.
	minFetchPause = 20 * time.Millisecond
	maxFetchPause = time.Second
)

// groupSubscription is one member of a consumer group, which reads one topic.
type groupSubscription struct {
	config SubscriberConfig
	topic  string
	logger watermill.LoggerAdapter
	client *kgo.Client
	// abandon cancels all requests of the client.
	abandon       context.CancelFunc
	output        chan *message.Message
	workers       *keyqueue.Workers
	permit        *transport.TopicPermit // lets parked events and fetched records take turns: see topic_permit.go
	activity      *activity.Consumer     // records the work of the handlers for Health; nil if the user has built the middleware chain
	noTransaction bool                   // see transport.Consumer.NoTransaction

	reads    failures        // the steps of reading that currently fail, for Health
	logged   failures        // limits how often the same failure is logged
	symptoms *contact.Logger // logs failed requests, but only at level Debug while an outage explains them
	stored   *storedOffsets  // this subscription's side of the OffsetStore
	member   membership      // how long the subscription has waited to join its group
	unsteady sync.Map        // the errors already logged about an Unmarshaler that returns random UUIDs

	began   atomic.Int64 // the topic's partition count when the group began; -1 = not known
	renewed time.Time    // when renew last subscribed again; only poll's goroutine uses it

	mu          sync.Mutex
	id          [16]byte // Kafka's id of the topic, as of the latest fetch
	subscribed  time.Time
	newest      map[int32]int64               // stable offsets when the subscription began
	initial     map[int32]int64               // the starting offsets that OffsetStore.LoadOffsets gets; the map is replaced, never changed
	partitions  map[int32]*keyqueue.Partition // assigned partitions that have returned records
	readOffsets map[int32]*readOffset         // all assigned partitions
}

func newSubscription(of *Subscriber, topic string, consumer transport.Consumer) (*groupSubscription, error) {
	config, resumeDelay := of.config, time.Duration(0)
	if of.defaultInFlight {
		resumeDelay = fetchWait
		if consumer.Taker != nil {
			config.MaxInFlight = max(config.MaxInFlight, keyqueue.SlicedInFlight)
		}
	}
	s := &groupSubscription{
		config:        config,
		topic:         topic,
		permit:        consumer.TopicPermit,
		activity:      consumer.Activity,
		noTransaction: consumer.NoTransaction,
		logger:        of.logger.With(watermill.LogFields{"topic": topic, "consumer_group": config.ConsumerGroup}),
		output:        make(chan *message.Message),
		partitions:    map[int32]*keyqueue.Partition{},
		stored:        newStoredOffsets(config),
		readOffsets:   map[int32]*readOffset{},
	}
	s.symptoms = &contact.Logger{LoggerAdapter: s.logger}
	s.workers = keyqueue.NewWorkers(keyqueue.Config{
		Output: s.output, Taker: consumer.Taker, Shared: consumer.Workers, Logger: s.logger, Parallelism: config.Parallelism, ResumeDelay: resumeDelay,
		MaxInFlight: config.MaxInFlight, MaxInFlightBytes: config.MaxInFlightBytes, NackResendDelay: config.NackResendDelay,
		WholePartitions: consumer.UsersRouter && !of.parallelKeys, TopicPermit: consumer.TopicPermit, Undecoded: consumer.Undecoded,
		AllPartitions: consumer.NoTransaction && !of.parallelKeys && config.Parallelism > 1, // the user has set no Parallelism
	})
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
		kgo.FetchMaxWait(fetchWait),
		kgo.FetchMaxBytes(fetched),
		kgo.FetchMaxPartitionBytes(min(fetched, 1<<20)),
		kgo.MetadataMinAge(min(config.MetadataMaxAge, 5*time.Second)),
		kgo.MetadataMaxAge(config.MetadataMaxAge),
	)
	options = append(options, records.Committed()...)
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

// run fetches and delivers records until ctx is done or closing is closed. It then waits for the running handlers, commits their
// offsets, and leaves the group.
func (s *groupSubscription) run(ctx context.Context, closing <-chan struct{}) {
	logkeys.Routine(s.logger, "Subscribed", nil)
	stopWorkers := s.workers.Start()
	polling, stop := context.WithCancel(ctx)
	var stopper sync.WaitGroup
	stopper.Go(func() {
		select {
		case <-closing:
		case <-polling.Done():
		}
		stop()
		time.AfterFunc(s.config.CloseTimeout, s.workers.GiveUp)
		time.AfterFunc(s.config.CloseTimeout+closeOvertime, s.abandon)
	})
	stopper.Go(func() { s.logIfMissing(polling) })
	stopper.Go(func() { s.watchJoining(polling) })
	stopper.Go(func() { s.countPartitions(polling) })
	stopWatching := s.watchMembers()
	defer stopWatching()
	stopKeeping := s.keepOffsets(ctx)
	s.open(polling)
	if s.config.ConsumerGroup == "" {
		stopper.Go(func() { s.watch(polling) })
	}
	s.poll(ctx, polling)
	stop()
	stopper.Wait()

	s.permit.Leave()
	// The partitions stay in s.partitions, because a rebalance during Close must also wait for their handlers.
	s.workers.Release(s.config.CloseTimeout, s.allPartitions()...)
	stopWorkers()
	s.commitLast()
	stopper.Go(stopKeeping) // in the background, so that a slow OffsetStore does not delay leaving the group
	s.leave()
	stopper.Wait()
	s.abandon()
	logkeys.Routine(s.logger, "Unsubscribed", nil)
}

// poll fetches records as fast as the partitions have room for them, until the context polling ends. Messages carry the values of ctx.
//
// The offsets in the database can require reading from another place, for example after a restore. In that case the context untilSeek
// ends, which interrupts the fetch. poll then calls seek, which moves the partitions to the required offsets.
func (s *groupSubscription) poll(ctx, polling context.Context) {
	failures := 0
	untilSeek := s.stored.untilSeek(polling)
	for polling.Err() == nil {
		s.makeRoom(ctx, polling, untilSeek)
		fetches := s.client.PollRecords(untilSeek, s.config.MaxInFlight)
		refuse := false
		if polling.Err() == nil {
			s.dispatch(ctx, fetches)
			if untilSeek.Err() != nil && errors.Is(fetches.Err0(), context.Canceled) {
				// No rebalance may run during seek. Even an interrupted PollRecords blocks rebalances until AllowRebalance.
				refuse = s.seek()
				untilSeek = s.stored.untilSeek(polling)
			}
		}
		s.client.AllowRebalance()
		if fetches.IsClientClosed() {
			return
		}
		if refuse { // the group has commits from another database, so give up all partitions until these commits are gone
			s.standBack(polling)
		}
		s.renew(polling, fetches) // subscribes again if the client is stuck, for example on a recreated topic
		if fetches.Err() == nil || !fetches.Empty() {
			failures = 0
			continue
		}
		_ = backoff.Sleep(polling, backoff.Doubled(failures, minFetchPause, maxFetchPause)) // the loop's condition looks at polling
		failures++
	}
}

// dispatch adds fetched records to the key queues of their partitions.
func (s *groupSubscription) dispatch(ctx context.Context, fetches kgo.Fetches) {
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
			p = s.newPartition(ctx, fetched.Partition)
			s.partitions[fetched.Partition] = p
		}
		s.mu.Unlock()
		p.Add(forQueues(fetched.Records))
	})
}

// revoked hands partitions over to other members. It waits for running handlers and commits their offsets.
func (s *groupSubscription) revoked(_ context.Context, _ *kgo.Client, revoked map[string][]int32) {
	s.workers.Release(s.config.HandOverTimeout, s.take(revoked[s.topic])...)
	if err := s.commit(commitTimeout); err != nil {
		s.notCommitted(err)
	}
}

// lost drops partitions without a commit, because they may already belong to other members.
func (s *groupSubscription) lost(_ context.Context, _ *kgo.Client, lost map[string][]int32) {
	for _, p := range s.take(lost[s.topic]) {
		p.Drop()
	}
}

// take removes the partitions from the subscription and returns them.
func (s *groupSubscription) take(numbers []int32) []*keyqueue.Partition {
	s.mu.Lock()
	defer s.mu.Unlock()
	var taken []*keyqueue.Partition
	for _, number := range numbers {
		if p, ok := s.partitions[number]; ok {
			taken = append(taken, p)
			delete(s.partitions, number)
		}
		delete(s.readOffsets, number)
		s.permit.Leave()
	}
	s.workers.Divide(len(s.readOffsets))
	s.stored.leave(numbers)
	return taken
}

func (s *groupSubscription) allPartitions() []*keyqueue.Partition {
	s.mu.Lock()
	defer s.mu.Unlock()
	return slices.Collect(maps.Values(s.partitions))
}
