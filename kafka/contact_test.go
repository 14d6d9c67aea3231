package kafka_test

import (
	"io"
	"testing"
	"testing/synctest"
	"time"

	"github.com/ThreeDotsLabs/watermill"
	"github.com/stretchr/testify/require"
	"github.com/twmb/franz-go/pkg/kgo"
	"github.com/twmb/franz-go/pkg/kmsg"

	"github.com/millrace-go/millrace/kafka/internal/contact"
)

func TestOnlyTheSilenceOfAllBrokersIsAnOutageAndItHidesItsSymptoms(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		captured := watermill.NewCaptureLogger()
		c := &contact.Logger{LoggerAdapter: captured}
		lines := func(level watermill.LogLevel) (texts []string) {
			for _, line := range captured.Captured()[level] {
				texts = append(texts, line.Msg)
			}
			return texts
		}
		answer := func(key kmsg.Key) { c.OnBrokerE2E(kgo.BrokerMetadata{NodeID: 2}, key.Int16(), kgo.BrokerE2E{}) }
		fail := func(seconds int, then func()) {
			for range seconds {
				c.OnBrokerConnect(kgo.BrokerMetadata{NodeID: 1}, 0, nil, io.EOF)
				then()
				<-time.After(time.Second)
			}
		}
		fail(100, func() { answer(kmsg.Heartbeat) })
		require.Empty(t, lines(watermill.ErrorLogLevel), "another broker answers")

		fail(300, func() {
			answer(kmsg.ApiVersions)
			c.Error("symptom", io.EOF, nil)
		})
		require.Empty(t, lines(watermill.InfoLogLevel))
		answer(kmsg.Metadata)
		c.Error("symptom", io.EOF, nil)
		<-time.After(time.Minute)
		c.Error("another failure", io.EOF, nil)
		require.Equal(t, []string{
			"Kafka does not answer; reading waits until it does", "Kafka still does not answer", "Kafka still does not answer", "another failure",
		}, lines(watermill.ErrorLogLevel))
		require.Equal(t, []string{"Kafka answers again"}, lines(watermill.InfoLogLevel))
	})
}
