package health

import (
	"context"
	"errors"
	"fmt"

	"github.com/twmb/franz-go/pkg/kadm"
	"github.com/twmb/franz-go/pkg/kerr"
	"github.com/twmb/franz-go/pkg/kmsg"

	"github.com/millrace-go/millrace/internal/status/topicinfo"
)

const autoCreate = "auto.create.topics.enable"

func (e *examination) brokerVersion(ctx context.Context) Result {
	versions := e.take(kadm.NewClient(e.Kafka).ApiVersions(ctx))
	guessed, brokers := "", 0
	for _, v := range versions.Sorted() {
		if ctx.Err() != nil {
			return e.skip(ctx, ctx.Err())
		}
		if v.Err != nil {
			return warning("broker %d of %d does not report its versions: check that it is running", v.NodeID, len(versions))
		}
		guessed, brokers = v.VersionGuess(), brokers+1
	}
	return ok("Kafka %s (judged by its API versions), brokers: %d", guessed, brokers)
}

func (e *examination) brokerSettings(ctx context.Context) Result {
	switch value := e.take(e.brokerSetting(ctx, autoCreate)); {
	case value == "true" && e.config.Publisher.AllowAutoTopicCreation:
		return warning("%s=true, and kafka.create_topics is on: a misspelt topic is created with default settings. Create topics first, and turn one setting off", autoCreate)
	case value == "true":
		return warning("%s=true: other programs create a misspelt topic by writing to it (Millrace's publisher does not, by default); set it to false", autoCreate)
	case e.config.Publisher.AllowAutoTopicCreation:
		return warning("%s=%s, so kafka.create_topics has no effect: create topics first, and turn it off", autoCreate, value)
	default:
		return ok("%s=%s", autoCreate, value)
	}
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
		if value, told := topicinfo.Settings(resource)[key]; told {
			return value, nil
		}
	}
	return "", fmt.Errorf("the broker does not report %s", key)
}

// The doctor has only its own configuration. These texts keep a reader from taking that for the configuration of a service.
const (
	ownSetting     = `This is the setting that "millrace run" would use here; doctor cannot see that of a relay in your program`
	otherPublisher = "Doctor cannot see the settings of another publisher"

	acknowledgements = "Millrace's publisher always waits for every in-sync replica. " + otherPublisher +
		". With watermill-kafka's, set Producer.RequiredAcks to sarama.WaitForAll: its default can lose events"
)

func (e *examination) compression(context.Context) Result {
	return ok("%s. %s", e.config.Publisher.Compression, ownSetting)
}

func (e *examination) maxMessageBytes(context.Context) Result {
	return ok("%d, before compression; a larger event is quarantined. %s", e.config.Publisher.MaxMessageBytes, ownSetting)
}

// idempotence requests a producer id, which is the first step of an idempotent producer.
func (e *examination) idempotence(ctx context.Context) Result {
	response, err := kmsg.NewPtrInitProducerIDRequest().RequestWith(ctx, e.Kafka)
	if err == nil {
		err = kerr.ErrorForCode(response.ErrorCode)
	}
	switch {
	case errors.Is(err, kerr.ClusterAuthorizationFailed):
		return failed("this user may not produce idempotently (%s): allow it IdempotentWrite on the cluster, or Write on a topic",
			kerr.ClusterAuthorizationFailed.Message)
	case err != nil:
		return e.skip(ctx, fmt.Errorf("producer id: %w", err))
	}
	return ok("the broker gives this login producer ids, so it drops a batch that Millrace's publisher sends again. %s", otherPublisher)
}

// subscriberDefault reports a default of kafka.Subscriber. Handlers run in other programs, so the doctor cannot read their configuration.
func subscriberDefault(field, value string) examiner {
	return states(value + ". This is the default of Millrace's subscriber; doctor cannot see your SubscriberConfig." + field + ", or another subscriber's setting")
}
