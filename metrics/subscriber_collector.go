package metrics

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"maps"
	"strconv"
	"sync"
	"time"

	"github.com/prometheus/client_golang/prometheus"

	"github.com/millrace-go/millrace/internal/process/guard"
	"github.com/millrace-go/millrace/internal/status/scrape"
	"github.com/millrace-go/millrace/internal/transport"
	"github.com/millrace-go/millrace/kafka"
)

// SubscriberConfig configures a SubscriberCollector. The zero value is ready for use.
type SubscriberConfig struct {
	// Timeout limits how long a scrape waits for the brokers. Later answers are omitted. The default is 2 seconds.
	Timeout time.Duration

	// MaxPartitions is the largest topic that gets a series for each partition. A larger topic gets one series, labelled "all",
	// with the sums and the greatest age. The default is 64.
	MaxPartitions int
}

func (c *SubscriberConfig) setDefaults() {
	c.Timeout = cmp.Or(c.Timeout, 2*time.Second)
	c.MaxPartitions = cmp.Or(c.MaxPartitions, 64)
}

// Validate returns an error that names every invalid field.
func (c SubscriberConfig) Validate() error {
	c.setDefaults()
	var errs []error
	if c.Timeout < 0 {
		errs = append(errs, fmt.Errorf("Timeout %s is negative", c.Timeout))
	}
	if c.MaxPartitions < 0 {
		errs = append(errs, fmt.Errorf("MaxPartitions %d is negative", c.MaxPartitions))
	}
	return errors.Join(errs...)
}

// allPartitions is the partition label for a topic that has too many partitions to label separately.
const allPartitions = "all"

// SubscriberCollector exports the progress of consumers on the partitions assigned to this process. Each scrape asks the brokers
// through the subscribers, and omits answers that come too late.
//
//	c.Add("mails", subscriber.Stats)
//	kafka.SubscriberConfig{OnLost: func(lost kafka.Lost) { c.Lost("mails", lost) }}
//
// It is safe for concurrent use.
type SubscriberCollector struct {
	config SubscriberConfig

	mu        sync.Mutex
	consumers map[string]partitionStats
	ranges    map[series]kafka.Lost          // the newest of each
	standing  map[string]map[place]time.Time // by consumer: the first scrape that found records waiting there

	lost                                     *prometheus.CounterVec
	lag, oldest, inFlight, bytes, from, upto *prometheus.Desc
	reread, foreign, transaction             *prometheus.Desc
	stalled, measured, joining, wait         *prometheus.Desc
}

// partitionStats is kafka.Subscriber's Stats.
type partitionStats = func(ctx context.Context) ([]kafka.PartitionStats, error)

type series struct{ consumer, topic, partition string }

// place is the offset that a consumer has reached in a partition.
type place struct {
	topic     string
	partition int32
	handled   int64
}

// progress holds the values of one series.
type progress struct {
	kafka.PartitionStats

	stalled time.Duration
}

// NewSubscriberCollector makes a collector for all subscribers of a process.
func NewSubscriberCollector(config SubscriberConfig) (*SubscriberCollector, error) {
	config.setDefaults()
	if err := config.Validate(); err != nil {
		return nil, fmt.Errorf("metrics: invalid SubscriberConfig: %w", err)
	}
	labels := []string{"consumer", "topic", "partition"}
	name := func(name, text string) *prometheus.Desc {
		return prometheus.NewDesc("millrace_consumer_"+name, text, labels, nil)
	}
	return &SubscriberCollector{
		config: config, consumers: map[string]partitionStats{}, ranges: map[series]kafka.Lost{}, standing: map[string]map[place]time.Time{},
		lost: prometheus.NewCounterVec(prometheus.CounterOpts{
			Name: "millrace_consumer_lost_records_total", Help: "Records that were deleted before they were read.",
		}, labels),
		lag:         name("lag", "Records that are not handled, or come after one that is not."),
		oldest:      name("oldest_unfinished_seconds", "Age of the oldest record in memory that is not handled; 0 without any."),
		stalled:     name("stalled_seconds", "For how long scrapes have found records waiting at the same place, without a good reason."),
		measured:    scrape.Desc("consumer_measured", "1 if the broker answered all questions of this scrape about the consumer.", "consumer"),
		joining:     scrape.Desc("consumer_joining_seconds", "For how long the consumer has waited to join its group; 0 for a member.", "consumer", "topic"),
		wait:        longestWait("memory"),
		reread:      name("reread_records", "Records that are read again since the partition was assigned, because the database had lost their effects."),
		foreign:     name("foreign_offset", "1 if the partition was assigned at an offset that a consumer of another database committed."),
		transaction: name("behind_transaction_records", "Records of the lag that wait for a producer's open Kafka transaction."),
		inFlight:    name("in_flight", "Records in the hands of handlers or waiting behind their key."),
		bytes:       name("in_flight_bytes", "Bytes of the records in flight."),
		from:        name("lost_from_offset", "First offset of the range that was lost last."),
		upto:        name("lost_to_offset", "First offset behind the range that was lost last."),
	}, nil
}

// Add registers a consumer with its kafka.Subscriber.Stats method. Adding a name again replaces the function. Add returns an error
// if the name is empty or stats is nil.
func (c *SubscriberCollector) Add(consumer string, stats func(ctx context.Context) ([]kafka.PartitionStats, error)) error {
	if consumer == "" || stats == nil {
		return errors.New("metrics: a consumer needs a name and stats")
	}
	c.mu.Lock()
	defer c.mu.Unlock()
	c.consumers[consumer] = stats
	return nil
}

// Lost counts records that were deleted before they were read.
func (c *SubscriberCollector) Lost(consumer string, lost kafka.Lost) {
	key := series{consumer, lost.Topic, c.label(lost.Partition, int(lost.Partition)+1)}
	c.lost.WithLabelValues(key.consumer, key.topic, key.partition).Add(float64(lost.To - lost.From))
	c.mu.Lock()
	defer c.mu.Unlock()
	c.ranges[key] = lost
}

// label returns a partition's label in a topic with the given number of partitions.
func (c *SubscriberCollector) label(partition int32, partitions int) string {
	if partitions > c.config.MaxPartitions {
		return allPartitions
	}
	return strconv.Itoa(int(partition))
}

// Describe implements prometheus.Collector.
func (c *SubscriberCollector) Describe(out chan<- *prometheus.Desc) {
	c.lost.Describe(out)
	scrape.DescribeAll(out, c.lag, c.oldest, c.inFlight, c.bytes, c.from, c.upto, c.stalled, c.measured, c.joining, c.reread, c.foreign, c.transaction, c.wait)
}

// Collect reads the subscribers' statistics and sends them as metrics.
func (c *SubscriberCollector) Collect(out chan<- prometheus.Metric) {
	gauge := func(d *prometheus.Desc, value float64, key series) {
		out <- prometheus.MustNewConstMetric(d, prometheus.GaugeValue, value, key.consumer, key.topic, key.partition)
	}
	c.lost.Collect(out)
	c.mu.Lock()
	ranges := maps.Clone(c.ranges)
	c.mu.Unlock()
	for key, lost := range ranges {
		if key.partition != allPartitions {
			gauge(c.from, float64(lost.From), key)
			gauge(c.upto, float64(lost.To), key)
		}
	}
	waits := map[[2]string]time.Duration{} // by consumer and topic
	for key, sum := range c.ask(scrape.GaugesTo(out)) {
		of := [2]string{key.consumer, key.topic}
		waits[of] = max(waits[of], sum.OldestUnfinished)
		gauge(c.stalled, sum.stalled.Seconds(), key)
		gauge(c.lag, float64(sum.Lag), key)
		gauge(c.oldest, sum.OldestUnfinished.Seconds(), key)
		gauge(c.inFlight, float64(sum.InFlight), key)
		gauge(c.bytes, float64(sum.InFlightBytes), key)
		if sum.Reread > 0 {
			gauge(c.reread, float64(sum.Reread), key)
		}
		if sum.BehindTransaction > 0 {
			gauge(c.transaction, float64(sum.BehindTransaction), key)
		}
		if sum.Foreign {
			gauge(c.foreign, 1, key)
		}
	}
	for of, wait := range waits {
		scrape.GaugesTo(out)(c.wait, wait.Seconds(), of[:]...)
	}
}

// ask queries all consumers at once, so one unreachable cluster does not delay the others.
func (c *SubscriberCollector) ask(gauge scrape.Gauge) map[series]progress {
	ctx, cancel := context.WithTimeout(context.Background(), c.config.Timeout)
	defer cancel()
	c.mu.Lock()
	var asking sync.WaitGroup
	var mu sync.Mutex
	sums := map[series]progress{}
	for consumer, stats := range c.consumers {
		asking.Go(func() {
			waits := map[string]time.Duration{} // by topic, which may have several subscriptions
			ctx := transport.WithJoinReport(ctx, func(w transport.JoinWait) {
				mu.Lock()
				defer mu.Unlock()
				waits[w.Topic] = max(waits[w.Topic], w.Lasted)
			})
			// A partial answer is exported as it is.
			answer, err := guard.Ask(nil, "the stats of "+consumer, func() ([]kafka.PartitionStats, error) { return stats(ctx) })
			for topic, lasted := range waits {
				gauge(c.joining, lasted.Seconds(), consumer, topic)
			}
			gauge(c.measured, scrape.Truth(err == nil), consumer)
			stalled := c.stalledFor(consumer, answer, err == nil)
			mu.Lock()
			defer mu.Unlock()
			for i, p := range answer {
				key := series{consumer, p.Topic, c.label(p.Partition, p.Partitions)}
				sum := sums[key]
				sum.stalled = max(sum.stalled, stalled[i])
				sum.Lag += p.Lag
				sum.BehindTransaction += p.BehindTransaction
				sum.Reread += p.Reread
				sum.Foreign = sum.Foreign || p.Foreign
				sum.OldestUnfinished = max(sum.OldestUnfinished, p.OldestUnfinished)
				sum.InFlight += p.InFlight
				sum.InFlightBytes += p.InFlightBytes
				sums[key] = sum
			}
		})
	}
	c.mu.Unlock()
	asking.Wait()
	return sums
}

// stalledFor returns how long each partition has stood still with records waiting. The age of a record cannot tell, because a
// consumer that catches up handles old records too.
func (c *SubscriberCollector) stalledFor(consumer string, answer []kafka.PartitionStats, complete bool) []time.Duration {
	if len(answer) == 0 && !complete { // a failed scrape does not restart the clocks
		return nil
	}
	c.mu.Lock()
	defer c.mu.Unlock()
	now := time.Now()
	standing, stalled := map[place]time.Time{}, make([]time.Duration, len(answer))
	for i, p := range answer {
		if p.Lag > p.BehindTransaction {
			at := place{p.Topic, p.Partition, p.Handled}
			standing[at] = cmp.Or(c.standing[consumer][at], now)
			stalled[i] = min(now.Sub(standing[at]), now.Sub(p.BusyUntil))
		}
	}
	c.standing[consumer] = standing
	return stalled
}
