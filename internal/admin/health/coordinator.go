package health

import (
	"cmp"
	"context"
	"errors"
	"strconv"
	"time"

	"github.com/twmb/franz-go/pkg/kerr"

	"github.com/millrace-go/millrace/internal/process/backoff"
	"github.com/millrace-go/millrace/internal/status/progress"
	"github.com/millrace-go/millrace/internal/transport"
	"github.com/millrace-go/millrace/internal/transport/ask"
)

const (
	coordinatorCheck = "consumer.coordinator"
	// electionLook is the time between two questions while Kafka may be electing a coordinator.
	electionLook = 500 * time.Millisecond
)

// coordinators checks that Kafka serves the consumers' groups. It precedes the checks of those groups, so that they begin after an
// election. It fails for a refusal that outlasts an election. A missing privilege is only a warning, because the consumer may have another login.
func (e *examination) coordinators(ctx context.Context) Result {
	var groups []string
	err := e.within(ctx, func(ctx context.Context) (err error) {
		groups, err = progress.ConsumerNames(ctx, e.DB, e.config.Schema)
		return err
	})
	switch {
	case err != nil:
		return e.skip(ctx, err)
	case len(groups) == 0:
		return e.futureCoordinator(ctx)
	}
	check := ok("Kafka serves each consumer's group; groups: %d", len(groups))
	for _, group := range groups {
		err := e.awaitCoordinator(ctx, group)
		_, refused := errors.AsType[*kerr.Error](err)
		switch {
		case errors.Is(err, kerr.GroupAuthorizationFailed):
			check = warning("%s: %s", group, e.reason(ctx, err))
		case errors.Is(err, kerr.CoordinatorLoadInProgress): // it ends by itself, but a large cluster can need minutes
			return warning("%s: %s", group, e.reason(ctx, err))
		case refused:
			e.noCoordinator = true
			return failed("%s: %s", group, e.reason(ctx, err))
		case err != nil:
			return e.skip(ctx, err)
		}
	}
	return check
}

// awaitCoordinator returns the group's refusal. If an election can explain the refusal, it asks again for as long as a consumer waits
// before it raises an alarm.
func (e *examination) awaitCoordinator(ctx context.Context, group string) error {
	for began := time.Now(); ; {
		err := e.within(ctx, func(ctx context.Context) error { return ask.GroupRefusal(ctx, e.Kafka, group) })
		answer, refused := errors.AsType[*kerr.Error](err)
		if !refused || !answer.Retriable || time.Since(began) >= transport.JoinLimit {
			return err
		}
		if err := backoff.Sleep(ctx, electionLook); err != nil {
			return err
		}
	}
}

// futureCoordinator warns if Kafka could not create its topic for groups. It does not ask for a coordinator, because that question would
// create the topic.
func (e *examination) futureCoordinator(ctx context.Context) Result {
	const setting = "offsets.topic.replication.factor"
	check := ok("the database knows no consumer yet")
	err := e.within(ctx, func(ctx context.Context) error {
		topics, err := e.admin.ListTopics(ctx, ask.OffsetsTopic)
		if err != nil || !errors.Is(topics[ask.OffsetsTopic].Err, kerr.UnknownTopicOrPartition) {
			return err
		}
		value, err := e.brokerSetting(ctx, setting)
		replicas, invalid := strconv.Atoi(value)
		if brokers := len(e.Kafka.DiscoveredBrokers()); replicas > brokers {
			check = warning("%s=%d exceeds the number of running brokers, %d, so Kafka will answer each consumer with %s: "+
				"lower the setting, or add brokers", setting, replicas, brokers, kerr.CoordinatorNotAvailable.Message)
		}
		return cmp.Or(err, invalid)
	})
	if err != nil {
		check.Detail += "; Kafka's readiness for groups is not checked: " + e.reason(ctx, err)
	}
	return check
}

// within runs one step of a check with ownLimit under the time limit of a check.
func (e *examination) within(ctx context.Context, step func(context.Context) error) error {
	ctx, cancel := context.WithTimeout(ctx, e.config.Timeout)
	defer cancel()
	err := step(ctx)
	if ctx.Err() != nil {
		return e.explained(ctx, err)
	}
	return err
}
