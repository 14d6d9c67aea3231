package metrics

import (
	"slices"
	"sync"
	"time"
	"unicode/utf8"

	wkafka "github.com/ThreeDotsLabs/watermill-kafka/v3/pkg/kafka"
	"github.com/ThreeDotsLabs/watermill/message"
	"github.com/prometheus/client_golang/prometheus"

	"github.com/millrace-go/millrace/event"
	"github.com/millrace-go/millrace/inbox"
	"github.com/millrace-go/millrace/internal/base/naming"
	"github.com/millrace-go/millrace/internal/consumer/activity"
	"github.com/millrace-go/millrace/internal/delivery"
)

// ConsumerCollector exports what consumers did. Pass its methods as the hooks of a pipeline:
//
//	pipeline.Config{
//		OnApplied: c.Applied, OnDuplicate: c.Duplicate, OnMismatched: c.Mismatched, OnRetried: c.Retried, OnDisposed: c.Disposed,
//	}
//
// With plain middleware, wrap them in functions that add the consumer's name. Dedup takes Applied, Duplicate and Mismatched, Retry
// takes Retried, and DeadLetter takes Disposed. The methods are safe for concurrent use.
//
// The first 30 error classes get their own label value. Further classes, and those longer than 50 bytes, count as "other".
//
// Pipeline.Endpoints and router.Router.Observe set all hooks. Only then does the collector also export the pool, overdue
// handlers and circuit breakers. It then knows the consumers too, so their counters begin at 0.
type ConsumerCollector struct {
	monitorSlot //nolint:unused // it makes the collector an activity.Holder

	activity   activityMetrics
	effect     *prometheus.HistogramVec
	applied    *prometheus.CounterVec
	duplicates *prometheus.CounterVec
	mismatches *prometheus.CounterVec
	retries    *prometheus.CounterVec
	ended      *prometheus.CounterVec
	crashed    *prometheus.GaugeVec

	mu      sync.Mutex
	classes map[string]bool
}

const (
	maxClasses     = 30
	maxClassLength = 50
	other          = "other" // stands for what has no label of its own
)

// endings are the dispositions by which an event ends without effect.
var endings = []string{inbox.StateParked, inbox.StateBlocked, inbox.StateDead}

// retriedClasses are Millrace's own classes of an error that gets another attempt or round.
var retriedClasses = []string{inbox.ClassTransient, inbox.ClassTimeout, inbox.ClassPanic, inbox.ClassInfrastructure, inbox.ClassRetryAfter}

// NewConsumerCollector makes a collector for all consumers of a process.
func NewConsumerCollector() *ConsumerCollector {
	consumer := []string{"consumer"}
	return &ConsumerCollector{
		activity: newActivityMetrics(),
		classes:  map[string]bool{},
		effect: prometheus.NewHistogramVec(prometheus.HistogramOpts{
			Name:    "millrace_consumer_published_to_effect_seconds",
			Help:    "From a record's timestamp to the commit of its effect, however long it was parked, without replays of dead letters.",
			Buckets: []float64{.005, .01, .025, .05, .1, .25, .5, 1, 2.5, 5, 10, 30, 60, 300, 1800},
		}, consumer),
		applied: prometheus.NewCounterVec(prometheus.CounterOpts{
			Name: "millrace_consumer_applied_total", Help: "Events whose effect was committed.",
		}, consumer),
		duplicates: prometheus.NewCounterVec(prometheus.CounterOpts{
			Name: "millrace_consumer_duplicates_total", Help: "Events acknowledged without being handled, because they had been.",
		}, consumer),
		mismatches: prometheus.NewCounterVec(prometheus.CounterOpts{
			Name: "millrace_consumer_payload_mismatches_total", Help: "Events that came under the event_id of another one, with another payload.",
		}, consumer),
		retries: prometheus.NewCounterVec(prometheus.CounterOpts{
			Name: "millrace_consumer_retries_total", Help: "Attempts that followed a failed one of the same delivery, by the class of its error.",
		}, []string{"consumer", "error_class"}),
		ended: prometheus.NewCounterVec(prometheus.CounterOpts{
			Name: "millrace_consumer_ended_total", Help: "Deliveries that ended without effect, by what became of the event and the class of its error.",
		}, []string{"consumer", "state", "error_class"}),
		crashed: prometheus.NewGaugeVec(prometheus.GaugeOpts{
			Name: "millrace_consumer_crashing_event_timestamp_seconds", Help: "When the consumer last gave up an event that crashed its processes.",
		}, []string{"consumer", "event_id"}),
	}
}

// Applied counts an event whose effect was just committed. It also observes the time since the relay sent the record, by this
// process's clock. Add millrace_relay_commit_to_published_seconds for the whole latency. Time spent parked or blocked counts,
// because the consumer caused it. A replayed dead letter is not timed, because it waited for a person.
func (c *ConsumerCollector) Applied(consumer string, msg *message.Message) {
	c.applied.WithLabelValues(consumer).Inc()
	if parked, _ := inbox.ReplayedFromContext(msg.Context()); parked.Deaths > 0 {
		return
	}
	sent, ok := wkafka.MessageTimestampFromCtx(msg.Context())
	if d, ours := event.DeliveryFromContext(msg.Context()); ours {
		sent, ok = d.Timestamp, true
	}
	if ok && !sent.IsZero() {
		c.effect.WithLabelValues(consumer).Observe(max(0, time.Since(sent).Seconds()))
	}
}

// Duplicate counts an event that took effect before.
func (c *ConsumerCollector) Duplicate(consumer string, _ *message.Message) {
	c.duplicates.WithLabelValues(consumer).Inc()
}

// Mismatched counts an event whose event_id was already handled with another payload.
func (c *ConsumerCollector) Mismatched(consumer string, _ *message.Message) {
	c.mismatches.WithLabelValues(consumer).Inc()
}

// Retried counts an attempt after a failure. The class describes the failure, for example inbox.ClassTransient.
func (c *ConsumerCollector) Retried(consumer string, _ *message.Message, class string) {
	c.retries.WithLabelValues(consumer, c.class(class)).Inc()
}

// Disposed counts a delivery that ended without effect.
func (c *ConsumerCollector) Disposed(consumer string, msg *message.Message, d inbox.Disposition) {
	state := d.State
	if !slices.Contains(endings, state) {
		state = other
	}
	c.ended.WithLabelValues(consumer, state, c.class(d.Class)).Inc()
	if d.Class == inbox.ClassCrash && msg != nil {
		c.nameCrash(consumer, msg.Metadata[event.IDKey])
	}
}

// nameCrash keeps one series for each consumer, so event ids cannot add series without limit.
func (c *ConsumerCollector) nameCrash(consumer, id string) {
	if naming.ValidateID(id) != nil {
		id = other
	}
	c.mu.Lock()
	defer c.mu.Unlock()
	c.crashed.DeletePartialMatch(prometheus.Labels{"consumer": consumer})
	c.crashed.WithLabelValues(consumer, id).SetToCurrentTime()
}

// class is the label for an error class.
func (c *ConsumerCollector) class(class string) string {
	c.mu.Lock()
	defer c.mu.Unlock()
	if !c.classes[class] {
		if len(class) > maxClassLength || !utf8.ValidString(class) || len(c.classes) >= maxClasses {
			return other
		}
		c.classes[class] = true
	}
	return class
}

// Describe implements prometheus.Collector.
func (c *ConsumerCollector) Describe(out chan<- *prometheus.Desc) {
	c.activity.describe(out)
	c.effect.Describe(out)
	c.applied.Describe(out)
	c.duplicates.Describe(out)
	c.mismatches.Describe(out)
	c.retries.Describe(out)
	c.ended.Describe(out)
	c.crashed.Describe(out)
}

// Collect implements prometheus.Collector.
func (c *ConsumerCollector) Collect(out chan<- prometheus.Metric) {
	monitors := activity.Monitors(c)
	for _, m := range monitors {
		for consumer := range m.Consumers() {
			c.beginCounters(consumer)
		}
	}
	c.activity.collect(monitors, out)
	c.effect.Collect(out)
	c.applied.Collect(out)
	c.duplicates.Collect(out)
	c.mismatches.Collect(out)
	c.retries.Collect(out)
	c.ended.Collect(out)
	c.crashed.Collect(out)
}

// beginCounters creates a consumer's series at 0. Without such a sample, rate and increase miss the first count.
func (c *ConsumerCollector) beginCounters(consumer string) {
	c.effect.WithLabelValues(consumer)
	c.applied.WithLabelValues(consumer)
	c.duplicates.WithLabelValues(consumer)
	c.mismatches.WithLabelValues(consumer)
	c.ended.WithLabelValues(consumer, inbox.StateBlocked, "")
	for _, class := range retriedClasses {
		c.retries.WithLabelValues(consumer, class)
		c.ended.WithLabelValues(consumer, inbox.StateParked, class)
	}
	for _, class := range delivery.Classes() {
		c.ended.WithLabelValues(consumer, inbox.StateDead, class)
	}
}
