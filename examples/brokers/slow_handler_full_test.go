//go:build full

package brokers_test

import (
	"testing"

	"github.com/ThreeDotsLabs/watermill/message"
	"github.com/stretchr/testify/require"

	"github.com/millrace-go/millrace/examples/brokers/jetstream"
	"github.com/millrace-go/millrace/internal/tools/testkit"
)

func TestASlowHandlerOfTheAtLeastOnceModeRunsOnceOnNATS(t *testing.T) {
	t.Parallel()
	aSlowHandlerRunsOnce(t, rig{database{t, testkit.Migrated(t)}, jetstream.Connect, startNATS(t), "orders"})
}

func TestASlowHandlerOfTheAtLeastOnceModeRunsOnceOnRedis(t *testing.T) {
	t.Parallel()
	aSlowHandlerRunsOnce(t, rig{database{t, testkit.Migrated(t)}, connectRedis, startRedis(t).url, "orders"})
}

func aSlowHandlerRunsOnce(t *testing.T, r rig) {
	ids := []string{"a1", "a2", "a3", "a4", "a5"}
	require.Equal(testkit.Promise(t), ids, r.atLeastOnce(func(*message.Message) error {
		_, err := r.db.Exec("select pg_sleep(4)")
		return err
	}, ids...))
}
