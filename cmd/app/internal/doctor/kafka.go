package doctor

import (
	"context"
	"errors"
	"fmt"

	"github.com/twmb/franz-go/pkg/kadm"
	"github.com/twmb/franz-go/pkg/kerr"
	"github.com/twmb/franz-go/pkg/kmsg"
)

const autoCreate = "auto.create.topics.enable"

var brokerVersion = subject{
	names: []string{"broker.version"},
	needs: kafkaService,
	look: func(ctx context.Context, e *examination) ([]Check, error) {
		versions, err := kadm.NewClient(e.Kafka).ApiVersions(ctx)
		if err != nil {
			return nil, err
		}
		guessed, brokers := "", 0
		for _, v := range versions.Sorted() {
			if ctx.Err() != nil {
				return nil, ctx.Err()
			}
			if v.Err != nil {
				return []Check{warning("broker.version", "broker %d of %d does not report its versions: check that it is running", v.NodeID, len(versions))}, nil
			}
			guessed, brokers = v.VersionGuess(), brokers+1
		}
		return []Check{ok("broker.version", "Kafka %s (judged by its API versions), brokers: %d", guessed, brokers)}, nil
	},
}

var brokerSettings = subject{
	names: []string{"broker.auto_create_topics"},
	needs: kafkaService,
	look: func(ctx context.Context, e *examination) ([]Check, error) {
		const name = "broker.auto_create_topics"
		value, err := e.brokerSetting(ctx, autoCreate)
		switch {
		case err != nil:
			return nil, err
		case value == "true" && e.config.Publisher.AllowAutoTopicCreation:
			return []Check{warning(name, "%s=true, and kafka.create_topics is on: a misspelt topic is created with default settings. Create topics first, and turn one setting off", autoCreate)}, nil
		case value == "true":
			return []Check{warning(name, "%s=true: other programs create a misspelt topic by writing to it (Millrace's publisher does not, by default); set it to false", autoCreate)}, nil
		case e.config.Publisher.AllowAutoTopicCreation:
			return []Check{warning(name, "%s=%s, so kafka.create_topics has no effect: create topics first, and turn it off", autoCreate, value)}, nil
		}
		return []Check{ok(name, "%s=%s", autoCreate, value)}, nil
	},
}

// brokerSetting returns the value that a setting has on some broker.
func (e *examination) brokerSetting(ctx context.Context, key string) (string, error) {
	admin := kadm.NewClient(e.Kafka)
	metadata, err := admin.BrokerMetadata(ctx)
	if err != nil {
		return "", err
	}
	if len(metadata.Brokers) == 0 {
		return "", errors.New("the cluster names no broker")
	}
	var described kadm.ResourceConfigs
	for _, broker := range metadata.Brokers { // the cluster lists a dead broker for some seconds
		if described, err = admin.DescribeBrokerConfigs(ctx, broker.NodeID); err == nil {
			break
		}
	}
	if err != nil {
		return "", err
	}
	for _, resource := range described {
		if resource.Err != nil {
			return "", fmt.Errorf("the broker does not report its settings: %w", resource.Err)
		}
		for _, c := range resource.Configs {
			if c.Key == key {
				return c.MaybeValue(), nil
			}
		}
	}
	return "", fmt.Errorf("the broker does not report %s", key)
}

// The doctor has only its own configuration. These texts keep a reader from taking that for the configuration of a service.
const (
	ownSetting     = `This is the setting that "millrace run" would use here; doctor cannot see that of a relay in your program`
	otherPublisher = "Doctor cannot see the settings of another publisher"
)

var producer = subject{
	kafkaClient: true,
	names:       []string{"producer.acks", "producer.partitioner", "producer.compression", "producer.max_message_bytes"},
	look: func(ctx context.Context, e *examination) ([]Check, error) {
		p := e.config.Publisher
		return []Check{
			ok("producer.acks", "Millrace's publisher always waits for every in-sync replica. %s. With watermill-kafka's, set Producer.RequiredAcks "+
				"to sarama.WaitForAll: its default can lose events", otherPublisher),
			ok("producer.partitioner", "%s. %s", e.partitioner(ctx), ownSetting),
			ok("producer.compression", "%s. %s", p.Compression, ownSetting),
			ok("producer.max_message_bytes", "%d, before compression; a larger event is quarantined. %s", p.MaxMessageBytes, ownSetting),
		}, nil
	},
}

// idempotence requests a producer id, which is the first step of an idempotent producer.
var idempotence = subject{
	names: []string{"producer.idempotence"},
	needs: kafkaService,
	look: func(ctx context.Context, e *examination) ([]Check, error) {
		const name = "producer.idempotence"
		response, err := kmsg.NewPtrInitProducerIDRequest().RequestWith(ctx, e.Kafka)
		if err != nil {
			return nil, fmt.Errorf("producer id: %w", err)
		}
		err = kerr.ErrorForCode(response.ErrorCode)
		switch {
		case errors.Is(err, kerr.ClusterAuthorizationFailed):
			return []Check{failed(name, "this user may not produce idempotently (%s): allow it IdempotentWrite on the cluster, or Write on a topic",
				kerr.ClusterAuthorizationFailed.Message)}, nil
		case err != nil:
			return nil, fmt.Errorf("producer id: %w", err)
		}
		return []Check{ok(name, "the broker gives this login producer ids, so it drops a batch that Millrace's publisher sends again. %s", otherPublisher)}, nil
	},
}

// consumer reports the defaults of kafka.Subscriber. Handlers run in other programs, so the doctor cannot read their configuration.
var consumer = subject{
	kafkaClient: true,
	names:       []string{"consumer.start", "consumer.session_timeout"},
	look: func(context.Context, *examination) ([]Check, error) {
		const whose = "This is the default of Millrace's subscriber; doctor cannot see your SubscriberConfig.%s, or another subscriber's setting"
		return []Check{
			ok("consumer.start", "oldest: a group without offsets skips nothing. "+whose, "Start"),
			ok("consumer.session_timeout", "45s: a dead member keeps its partitions for up to this long. "+whose, "SessionTimeout"),
		}, nil
	},
}
