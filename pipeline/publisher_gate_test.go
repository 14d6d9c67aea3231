//go:build gate

package pipeline_test

import (
	"fmt"
	"testing"

	"github.com/stretchr/testify/assert"
	"github.com/stretchr/testify/require"

	"github.com/millrace-go/millrace/internal/tools/testkit"
	"github.com/millrace-go/millrace/migrations"
	"github.com/millrace-go/millrace/pipeline"
)

func TestAPublishThatGetsNoConnectionEndsAndNamesTheRemedy(t *testing.T) {
	t.Parallel()
	s := newSender(t, pipeline.Config{})
	s.db.SetMaxOpenConns(1)
	testkit.Begin(t, s.db)
	err := within(t, "Publish", func() error { return s.Publisher().Publish("orders", plain(t.Context(), "a")) })
	require.ErrorContains(t, err, "event.InTx")
}

func TestEventsWithoutAKeyShareTheirTopicsShard(t *testing.T) {
	t.Parallel()
	for _, shards := range []int{3, 128} {
		t.Run(fmt.Sprint(shards), func(t *testing.T) {
			t.Parallel()
			db := testkit.DB(t)
			require.NoError(t, migrations.Up(t.Context(), db, migrations.Config{Shards: shards}))
			s := newSenderOn(t, db, pipeline.Config{})
			for n := range 20 {
				s.publish(fmt.Sprint("topic-", n), plain(t.Context(), "a"), plain(t.Context(), "b"))
				s.publish(fmt.Sprint("topic-", n), plain(t.Context(), "c"))
			}
			assert.Equal(t, 20, testkit.Scan[int](t, db, "select count(distinct (topic, shard)) from millrace.outbox"))
			assert.Greater(t, testkit.Scan[int](t, db, "select count(distinct shard) from millrace.outbox"), 2)
		})
	}
}
