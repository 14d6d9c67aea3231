package cli

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"time"

	"github.com/spf13/cobra"
	"github.com/twmb/franz-go/pkg/kgo"

	"github.com/millrace-go/millrace/cmd/app/internal/broker"
	"github.com/millrace-go/millrace/cmd/app/internal/command"
	"github.com/millrace-go/millrace/config"
	"github.com/millrace-go/millrace/event"
	"github.com/millrace-go/millrace/internal/base/naming"
	"github.com/millrace-go/millrace/internal/format/debezium"
	"github.com/millrace-go/millrace/internal/process/backoff"
	"github.com/millrace-go/millrace/internal/transport/ask"
	"github.com/millrace-go/millrace/internal/transport/records"
	"github.com/millrace-go/millrace/kafka"
)

type consumeFlags struct {
	topic   string
	from    string
	max     int
	timeout time.Duration
}

// consumedRecord is one line of output.
type consumedRecord struct {
	Topic     string         `json:"topic"`
	Partition int32          `json:"partition"`
	Offset    int64          `json:"offset"`
	Time      time.Time      `json:"time"`
	Key       any            `json:"key"`
	EventID   string         `json:"event_id"`
	Headers   map[string]any `json:"headers"`
	command.PayloadJSON
	Raw []byte `json:"raw_base64,omitempty"` // the value's bytes, if payload spells them differently
}

func newConsume(a *app) *cobra.Command {
	var f consumeFlags
	cmd := &cobra.Command{
		Use:   "consume --topic TOPIC",
		Short: "Print a topic's records as JSON lines",
		Long: `Prints the records of a topic as JSON lines, with decoded headers, in order for each partition. It joins no consumer
group, so it does not affect your handlers. It runs until Ctrl-C, --max or --timeout.

If PostgreSQL is the broker, it prints the sent events that the outbox still has. That needs the operator's privileges.

Exit codes: 4 the timeout came before --max records, 5 no such topic.`,
		Args: command.NoArgs,
		RunE: a.Run(func(cmd *cobra.Command, _ []string) error { return a.consume(cmd, f) }),
	}
	cmd.Flags().StringVar(&f.topic, "topic", "", "topic to read (required)")
	cmd.Flags().StringVar(&f.from, "from", "oldest", "where to begin: oldest or newest")
	cmd.Flags().IntVar(&f.max, "max", 0, "stop after this many records, 0 = never")
	cmd.Flags().DurationVar(&f.timeout, "timeout", 0, "stop after this long without a record, 0 = never")
	command.DatabaseFlags(cmd)
	command.KafkaFlags(cmd, "embedded")
	command.StateFlags(cmd)
	return cmd
}

func (a *app) consume(cmd *cobra.Command, f consumeFlags) (err error) {
	ctx := cmd.Context()
	a.Resume = "Nothing was changed."
	start, known := map[string]kgo.Offset{
		"oldest": kgo.NewOffset().AtStart(), "newest": kgo.NewOffset().AtEnd(),
	}[f.from]
	switch {
	case f.topic == "":
		return command.Usage(errors.New("--topic is missing"))
	case naming.ValidateTopic(f.topic) != nil:
		return command.Usage(fmt.Errorf("--topic %q is invalid: use up to 249 letters, digits, dots, underscores and hyphens", f.topic))
	case !known:
		return command.Usage(fmt.Errorf("--from %q is unknown: use oldest or newest", f.from))
	case f.max < 0 || f.timeout < 0:
		return command.Usage(fmt.Errorf("--max %d and --timeout %s must both be 0 or more", f.max, f.timeout))
	}
	c, s, err := a.Prepare(cmd, command.Need{Kafka: true, Alone: true})
	if err != nil {
		return err
	}
	defer func() { err = errors.Join(err, s.Close()) }()
	if c.Broker == config.PostgresBroker {
		return a.consumeLog(ctx, c, f)
	}
	brokers, err := command.Connection(c.Kafka)
	if err != nil {
		return err
	}
	if err := findTopic(ctx, brokers, f.topic); err != nil {
		return err
	}
	client, err := broker.NewClient(brokers, records.Committed(kgo.ConsumeTopics(f.topic), kgo.ConsumeResetOffset(start))...)
	if err != nil {
		return err
	}
	defer client.Close()
	return a.printRecords(ctx, f, func(ctx context.Context) ([]*kgo.Record, error) {
		fetches := client.PollFetches(ctx)
		return slices.DeleteFunc(fetches.Records(), func(r *kgo.Record) bool { return r.Attrs.IsControl() }), fetches.Err()
	})
}

// logPoll is the pause between two readings at the end of the log.
const logPoll = 200 * time.Millisecond

func (a *app) consumeLog(ctx context.Context, c config.Config, f consumeFlags) error {
	db, err := command.OpenMigrated(ctx, c)
	if err != nil {
		return err
	}
	defer db.Close()
	log := broker.Log{DB: db, Schema: c.Schema}
	next, err := log.End(ctx, f.topic)
	switch {
	case err != nil:
		return err
	case next == 0: // a topic begins with its first event, so this may be no mistake
		a.Say("No event has been sent to topic %q yet.", f.topic)
	case f.from == "oldest":
		next = 0
	}
	return a.printRecords(ctx, f, func(waiting context.Context) (records []*kgo.Record, err error) {
		for err == nil {
			if records, next, err = log.Read(ctx, f.topic, next); err != nil || len(records) > 0 {
				break
			}
			err = backoff.Sleep(waiting, logPoll)
		}
		return records, err
	})
}

// findTopic returns an error if the topic does not exist. A consumer would wait for the topic forever.
func findTopic(ctx context.Context, brokers kafka.Connection, topic string) error {
	if err := command.ReachBrokers(ctx, brokers); err != nil {
		return err
	}
	client, err := broker.NewClient(brokers)
	if err != nil {
		return err
	}
	defer client.Close()
	topics, err := ask.Kafka(client).ListTopics(ctx, topic)
	if err != nil {
		return err
	}
	if !topics.Has(topic) {
		all, err := ask.Kafka(client).ListTopics(ctx)
		return errors.Join(fmt.Errorf("topic %q: %w in Kafka.%s", topic, command.ErrNotFound, command.DidYouMean(topic, all.Names())), err)
	}
	return nil
}

// printRecords prints what fetch returns. That waits for records until its context ends.
func (a *app) printRecords(ctx context.Context, f consumeFlags, fetch func(context.Context) ([]*kgo.Record, error)) error {
	a.Progress().Finish()
	encoder := command.Encoder(a.Stdout)
	printed := 0
	for {
		poll, cancel := ctx, context.CancelFunc(func() {})
		if f.timeout > 0 {
			poll, cancel = context.WithTimeout(ctx, f.timeout)
		}
		records, err := fetch(poll)
		cancel()
		if ctx.Err() != nil {
			return ctx.Err()
		}
		for _, r := range records {
			if err := encoder.Encode(newConsumedRecord(debezium.Restored(r))); err != nil {
				return err
			}
			if printed++; printed == f.max {
				return nil
			}
		}
		if errors.Is(err, context.DeadlineExceeded) && poll.Err() != nil {
			if printed < f.max {
				return fmt.Errorf("%w: %d of %d records, then nothing came for %s", command.ErrPartly, printed, f.max, f.timeout)
			}
			return nil
		}
		if err != nil {
			return fmt.Errorf("read %s: %w", f.topic, err)
		}
	}
}

func newConsumedRecord(r *kgo.Record) consumedRecord {
	headers := map[string]any{}
	for _, h := range r.Headers {
		headers[h.Key] = command.TextOrBase64(h.Value)
	}
	record := consumedRecord{
		Topic: r.Topic, Partition: r.Partition, Offset: r.Offset, Time: r.Timestamp.UTC(), Key: command.TextOrBase64(r.Key),
		EventID: broker.Header(r, event.IDKey), Headers: headers, PayloadJSON: command.ShowPayload(r.Value),
	}
	if record.Inexact() { // a consumer compares bytes, so "publish" must be able to restore them
		record.Raw = r.Value
	}
	return record
}
