//go:build full

package brokers_test

import (
	"testing"

	"github.com/millrace-go/millrace/examples/brokers/shop"
	"github.com/millrace-go/millrace/internal/tools/service"
	"github.com/millrace-go/millrace/internal/tools/testkit"
)

func TestShopOnKafka(t *testing.T) {
	t.Parallel()
	for _, version := range []string{service.OldestKafka, service.NewestKafka} {
		t.Run(version, func(t *testing.T) {
			brokers := testkit.StartKafkaAs(t, service.KafkaConfig{Real: true, Version: version}).Brokers()
			for topic := range shop.Topics {
				testkit.MakeTopic(t, brokers, topic, 3)
			}
			shopSurvivesKills(t, "shop-kafka", brokers[0], 1000)
		})
	}
}
