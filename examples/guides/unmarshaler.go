package guides

import (
	"errors"
	"time"

	"github.com/IBM/sarama"
	wkafka "github.com/ThreeDotsLabs/watermill-kafka/v3/pkg/kafka"
	"github.com/ThreeDotsLabs/watermill/message"

	"github.com/millrace-go/millrace/event"
)

// ErrRegistryDown stands for the error that your schema registry's client returns in an outage.
var ErrRegistryDown = errors.New("the schema registry is down")

// RegistryUnmarshaler wraps an Unmarshaler that asks a schema registry.
type RegistryUnmarshaler struct{ Next wkafka.Unmarshaler }

// Unmarshal waits only for an outage. Waiting for a bad record would stop its partition until you set it aside.
func (u RegistryUnmarshaler) Unmarshal(record *sarama.ConsumerMessage) (*message.Message, error) {
	msg, err := u.Next.Unmarshal(record)
	if errors.Is(err, ErrRegistryDown) { // your client's error for a timeout, a refused connection or HTTP 5xx
		return nil, event.RetryAfter(err, 5*time.Second)
	}
	return msg, err // any other error, such as an unknown schema, makes a dead letter
}
