package switchover

import (
	"cmp"
	"context"
	"database/sql"
	_ "embed"
	"encoding/json"
	"errors"
	"fmt"
	"slices"
	"time"

	"github.com/millrace-go/millrace/inbox"
	"github.com/millrace-go/millrace/internal/base/kind"
	"github.com/millrace-go/millrace/internal/database/postgres"
	"github.com/millrace-go/millrace/internal/process/backoff"
	"github.com/millrace-go/millrace/kafka"
)

// The switch is one transaction. It locks the shards, so that no receipt can be written. It then reads the log's ends, waits until every
// awaited cursor has reached them, and stores the broker. So the consumers have each event with a receipt, and Kafka gets all others in
// order.
//
// It stores offset 0 for each consumer with a cursor, and no start setting goes past a stored offset. It retires no topic, because owed
// skips and dead letters must keep their events.

var (
	//go:embed sql/broker_ends.sql
	brokerEndsSQL string
	//go:embed sql/broker_record.sql
	brokerRecordSQL string
)

// cursorPoll is the time between two looks at the consumers while the switch waits for them.
const cursorPoll = 100 * time.Millisecond

// ErrBrokerStays means that SwitchToKafka has changed nothing. KafkaSwitched.Obstacles and the error's text say why.
var ErrBrokerStays = kind.Conflict.New("the broker cannot be switched")

// KafkaSwitchConfig describes the switch from PostgreSQL to Kafka.
type KafkaSwitchConfig struct {
	// Kafka is the cluster that your programs will use. It is required. The switch only describes its topics.
	Kafka kafka.Connection
	// Schema holds the outbox. The default is outbox.DefaultSchema.
	Schema string
	// Timeout limits the wait for the consumers, during which later events may be delayed. The default is 30 s.
	Timeout time.Duration
	// DryRun only looks for obstacles.
	DryRun bool
}

func (c *KafkaSwitchConfig) setDefaults() {
	c.Schema = cmp.Or(c.Schema, postgres.DefaultSchema)
	c.Timeout = cmp.Or(c.Timeout, 30*time.Second)
}

// Validate returns an error that names every invalid field.
func (c KafkaSwitchConfig) Validate() error {
	c.setDefaults()
	errs := []error{postgres.ValidateSchema(c.Schema)}
	if err := c.Kafka.Validate(); err != nil {
		errs = append(errs, fmt.Errorf("Kafka: %w", err))
	}
	if c.Timeout < 0 {
		errs = append(errs, fmt.Errorf("Timeout %s is negative", c.Timeout))
	}
	return errors.Join(errs...)
}

// KafkaSwitched is what SwitchToKafka did, or would do.
type KafkaSwitched struct {
	Changed bool `json:"changed"` // false if PostgreSQL was not the broker, or after an obstacle
	DryRun  bool `json:"dry_run"`
	// Topics lists the topics that Kafka must have.
	Topics []string `json:"topics"`
	// DeadLetterTopics lists the consumers' default topics for dead-letter records. A missing one is an obstacle only if Topics has it too.
	DeadLetterTopics []string `json:"dead_letter_topics"`
	// Consumers says how far each consumer had read at the switch's last look.
	Consumers []LogConsumer `json:"consumers"`
	// Unsent counts the pending events. The first relay for Kafka sends them, even those that the log has too.
	Unsent int64 `json:"unsent"`
	// Obstacles says why the broker stays. Remains says what you still have to do after the switch.
	Obstacles []string `json:"obstacles"`
	Remains   []string `json:"remains"`
}

// SwitchToKafka ends the use of PostgreSQL as the broker, in one transaction and with an audit entry. There is no way back.
//
// It stops the relays, and waits until the consumers have read every event that was sent. Writers continue, and their events wait
// until you deploy with Kafka's brokers. Parked events, dead letters, skips and timers stay as they are. A consumer of the log
// starts at Kafka's oldest record whatever its start settings say, if its OffsetStore is the inbox, as in package pipeline.
//
// It returns ErrBrokerStays if Kafka lacks a topic, or if a consumer with unread events is paused, stopped or too far behind.
// The role must own the tables. You can repeat the call after any result.
func SwitchToKafka(ctx context.Context, db *sql.DB, config KafkaSwitchConfig, by inbox.By) (KafkaSwitched, error) {
	config.setDefaults()
	s := &kafkaSwitching{steps: steps{db: db, by: by, schema: config.Schema, timeout: config.Timeout, refusal: ErrBrokerStays}, config: config}
	s.result = KafkaSwitched{DryRun: config.DryRun, Topics: []string{}, DeadLetterTopics: []string{}, Consumers: []LogConsumer{}, Remains: []string{}}
	err := errors.Join(config.Validate(), s.validate(config.DryRun))
	if err == nil {
		err = s.run(ctx)
	}
	s.result.Obstacles = append([]string{}, s.found...)
	if err != nil {
		return s.result, fmt.Errorf("carrier: switch to Kafka: %w", err)
	}
	return s.result, nil
}

// kafkaSwitching is the state of one call of SwitchToKafka.
type kafkaSwitching struct {
	steps
	config KafkaSwitchConfig
	topics map[string]kafkaTopic // those that Kafka has
	result KafkaSwitched
}

// errOvertaken ends the transaction of a switch that has waited for another one.
var errOvertaken = errors.New("another switch has closed the log")

func (s *kafkaSwitching) run(ctx context.Context) error {
	status, err := readBroker(ctx, s.db, s.schema)
	if err != nil || status.Broker != BrokerPostgres {
		return err
	}
	if err := s.survey(ctx); err != nil {
		return err
	}
	if err := s.refuse(s.obstacles()); err != nil {
		return err
	}
	if !s.config.DryRun {
		s.deadline = time.Now().Add(s.timeout)
		switch err := s.inTransaction(ctx, s.closeLog); {
		case errors.Is(err, errOvertaken):
			return nil
		case errors.Is(err, ErrBrokerStays):
			return err
		case err != nil:
			return fmt.Errorf(`%w; "millrace broker status" shows whether it has switched, and you can repeat it`, err)
		}
	}
	s.result.Changed, s.result.Remains = true, s.advice()
	return nil
}

// closeLog divides the events in two. Those with a receipt lie before the log's ends, and the consumers finish them here. Kafka gets
// all others, in order. A relay may have appended some of those too, or may still do so: the inbox drops the duplicate.
func (s *kafkaSwitching) closeLog(ctx context.Context, tx *sql.Tx) error {
	if err := s.execute(ctx, tx, stmt(lockCarrierSQL)); err != nil {
		return err
	}
	if status, err := readBroker(ctx, tx, s.schema); err != nil || status.Broker != BrokerPostgres {
		return cmp.Or(err, errOvertaken)
	}
	if err := s.execute(ctx, tx, stmt(evictSQL)); err != nil { // no receipt can be written from here on
		return err
	}
	if err := s.awaitConsumers(ctx, tx); err != nil {
		return err
	}
	w, err := s.readWaiting(ctx, tx)
	if err != nil {
		return err
	}
	s.result.Unsent = w.Unsent
	topics, err := json.Marshal(s.topics)
	if err != nil {
		return err
	}
	return s.execute(ctx, tx, stmt(freeShardsSQL), stmt(brokerRecordSQL, string(topics), s.by.Actor, s.by.Reason, w.Unsent))
}

// awaitConsumers waits until they have read what the log has now. It lists them anew each time, because one may just have begun.
func (s *kafkaSwitching) awaitConsumers(ctx context.Context, tx *sql.Tx) error {
	ends, err := s.readEnds(ctx, tx)
	if err != nil {
		return err
	}
	for {
		s.result.Consumers, err = readLogConsumers(ctx, tx, s.schema, ends)
		if err != nil || !slices.ContainsFunc(s.result.Consumers, LogConsumer.holdsSwitch) {
			return err
		}
		if time.Now().After(s.deadline) {
			var late obstacles
			for _, c := range s.result.Consumers {
				late.add(c.holdsSwitch(), "after %s, %s", s.timeout, c.obstacle())
			}
			return s.refuse(late)
		}
		if err := backoff.Sleep(ctx, cursorPoll); err != nil {
			return err
		}
	}
}

func (s *kafkaSwitching) readEnds(ctx context.Context, db postgres.Querier) (ends logEnds, err error) {
	err = postgres.QueryRow(ctx, db, s.query(brokerEndsSQL)).Scan(&ends)
	return ends, err
}
