package ledger_test

import (
	"strings"
	"testing"
	"time"

	"github.com/ThreeDotsLabs/watermill/message"
	"github.com/stretchr/testify/require"
	"github.com/twmb/franz-go/pkg/kgo"

	"github.com/millrace-go/millrace/handlers"
	headers "github.com/millrace-go/millrace/internal/format/header"
	"github.com/millrace-go/millrace/internal/tools/testkit"
	"github.com/millrace-go/millrace/pipeline"
)

func TestAPoisonMessageThatWasSentTwiceIsNoFinding(t *testing.T) {
	t.Parallel()
	s := newShop(t, 1)
	s.exec(`insert into millrace.outbox (event_id, topic, payload, metadata) values ('copy', $1, 'a', '{"topic_poisoned": "orders"}')`, s.topic)
	s.relay()
	first := testkit.ReadTopic(t, s.topic)[0]
	s.produce(&kgo.Record{Topic: s.topic, Value: first.Value, Headers: first.Headers}) // the relay was killed before its receipt

	p, err := pipeline.New(s.db, pipeline.Config{Connection: s.connection(), ConsumeOnly: true}, nil)
	require.NoError(t, err)
	subscriber, err := p.SubscriberWith(s.reader("poison"), handlers.ConsumerConfig{NoTransaction: true})
	require.NoError(t, err)
	router, err := message.NewRouter(message.RouterConfig{}, nil)
	require.NoError(t, err)
	router.AddConsumerHandler("poison", s.topic, subscriber, func(*message.Message) error { return nil })
	testkit.Run(t, p)
	testkit.Run(t, router)
	derived := func(rows int) {
		testkit.AwaitQuery(t, s.db, rows, time.Minute, 20*time.Millisecond, `select count(*) from millrace.inbox where event_id like 'derived:%'`)
	}
	derived(1)
	require.Empty(t, found(s.run(s.bare())))

	s.produce(s.record("", "stray"))
	derived(2)
	require.Equal(t, []string{"extra_in_topic " + s.topic + "/0/2"}, found(s.run(s.bare())))
}

func TestARepeatedPoisonMessageWithoutAnOffsetIsNoFinding(t *testing.T) {
	t.Parallel()
	s := newLogShop(t)
	s.exec(`insert into millrace.outbox (event_id, topic, payload, metadata) values ($1, $2, 'a', '{"topic_poisoned": "orders"}')`,
		headers.CopyID("failed", headers.AssignID()), s.topic)
	s.exec(`insert into millrace.inbox (consumer, event_id, state, topic, payload_hash)
		select 'poison', id, 'done', $1, sha256(payload::bytea)
		  from (values ('derived:a', 'a'), ('derived:stray', 'c'), ('stray', 'a')) v(id, payload)`, s.topic)
	require.Equal(t, "effect_without_event poison/derived:stray, effect_without_event poison/stray", strings.Join(found(s.run(onTheLog)), ", "))
}
