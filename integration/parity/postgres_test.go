//go:build gate

package parity_test

import (
	"cmp"
	"encoding/json"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/ThreeDotsLabs/watermill/message"
	"github.com/google/uuid"
	"github.com/lib/pq"
	"github.com/stretchr/testify/require"
	"github.com/twmb/franz-go/pkg/kgo"

	"github.com/millrace-go/millrace/event"
	"github.com/millrace-go/millrace/internal/tools/testkit"
	"github.com/millrace-go/millrace/kafka"
	"github.com/millrace-go/millrace/outbox/pgbroker"
	"github.com/millrace-go/millrace/pipeline"
)

// TestParityOnPostgres expects the same lines as on Kafka. It leaves out the records without a valid id, which no outbox holds.
func TestParityOnPostgres(t *testing.T) {
	withOwnID := slices.DeleteFunc(slices.Clone(identities), func(s scenario) bool {
		return s.name != "id-before-uuid" && s.name != "id-replaced-by-middleware"
	})
	compare(t, ways, newLogTopic, slices.Concat(outcomes, laterRounds, retriesAfter, interruptions, withOwnID, followUps, usersCode))
}

// logTopic is a topic of the log in PostgreSQL.
type logTopic struct{ r *run }

func newLogTopic(r *run) broker {
	r.topic = "topic-" + uuid.NewString()
	testkit.Exec(r.t, r.admin, "select millrace.require_broker('postgres')")
	return logTopic{r}
}

// send appends without a relay, which could split the records. A record keeps its id in the metadata, as a copy of adopt does, so
// two records can have the same id.
func (l logTopic) send(records ...*kgo.Record) {
	r := l.r
	var ids pq.StringArray
	for _, rec := range records {
		headers := map[string]string{}
		for _, h := range rec.Headers {
			headers[h.Key] = string(h.Value)
		}
		metadata, err := json.Marshal(headers)
		require.NoError(r.t, err)
		ids = append(ids, testkit.Scan[string](r.t, r.admin, `
			insert into millrace.outbox (event_id, topic, event_type, event_version, partition_key, payload, metadata)
			values (gen_random_uuid(), $1, $2, $3::text::integer, $4, nullif($5::bytea, ''), $6) returning event_id`,
			r.topic, headers[event.TypeKey], cmp.Or(headers[event.VersionKey], "1"), string(rec.Key), rec.Value, string(metadata)))
	}
	testkit.Exec(r.t, r.admin, "select millrace.append_log($1, $2, 0, millrace.clock(), false, millrace.anchor())", r.topic, ids)
}

func (l logTopic) subscriber(consumer, _ string) (message.Subscriber, error) {
	log, err := pgbroker.New(l.r.db, pgbroker.Config{}, nil)
	if err != nil {
		return nil, err
	}
	return log.NewSubscriber(pgbroker.SubscriberConfig{
		Consumer: consumer, NackResendDelay: 10 * time.Millisecond, SaveInterval: pollInterval, CloseTimeout: l.r.grace,
	})
}

func (logTopic) pipelineConfig() pipeline.Config {
	return pipeline.Config{Broker: pipeline.Postgres, Subscriber: kafka.SubscriberConfig{CommitInterval: pollInterval}}
}

func (l logTopic) committed() int64 {
	return testkit.Scan[int64](l.r.t, l.r.admin, "select next from millrace.inbox_cursor where topic = $1", l.r.topic)
}

// translate drops the name of the messaging system, and adds the metadata that comes from the outbox's columns.
func (logTopic) translate(line string) string {
	return strings.NewReplacer(" kafka", "", "event_type label", "event_kind event_type event_version label partition_key").Replace(line)
}
