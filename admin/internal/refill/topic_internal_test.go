package refill

import (
	"testing"

	wkafka "github.com/ThreeDotsLabs/watermill-kafka/v3/pkg/kafka"
	"github.com/stretchr/testify/require"
	"github.com/twmb/franz-go/pkg/kgo"

	"github.com/millrace-go/millrace/event"
)

func TestARecordKeepsOnlyItsOwnUUID(t *testing.T) {
	for noted, kept := range map[string]string{"own": "own", "copied": ""} {
		msg, _ := unmarshal(&kgo.Record{Headers: []kgo.RecordHeader{
			{Key: wkafka.UUIDHeaderKey, Value: []byte("own")}, {Key: event.UUIDKey, Value: []byte(noted)},
		}})
		require.Equal(t, kept, msg.Metadata[event.UUIDKey])
	}
}
