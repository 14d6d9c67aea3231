//go:build full

package brokers_test

import (
	"testing"

	"github.com/millrace-go/millrace/internal/tools/service"
	"github.com/millrace-go/millrace/internal/tools/testkit"
)

func TestShopOnKafka(t *testing.T) {
	t.Parallel()
	for _, version := range []string{service.OldestKafka, service.NewestKafka} {
		t.Run(version, func(t *testing.T) {
			brokers := testkit.StartKafkaAs(t, service.KafkaConfig{Real: true, Version: version}).Brokers()
			for _, topic := range []string{"orders", "orders.dlq", "notifications", "notifications.dlq"} {
				testkit.MakeTopic(t, brokers, topic, 3)
			}
			shopSurvivesKills(t, "kafka://"+brokers[0], 1000)
		})
	}
}
