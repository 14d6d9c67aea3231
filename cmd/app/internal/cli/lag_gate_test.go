//go:build gate

package cli_test

import (
	"fmt"
	"strings"
	"testing"
	"time"

	"github.com/stretchr/testify/assert"
	"github.com/stretchr/testify/require"
	"github.com/twmb/franz-go/pkg/kgo"

	"github.com/millrace-go/millrace/internal/tools/testkit"
)

func TestLagShowsTheDatabasesConsumersBeforeOtherGroups(t *testing.T) {
	t.Parallel()
	db, dsn := testkit.MigratedDatabase(t)
	topic, own, foreign := testkit.Topic(t, 1), testkit.Group(t), testkit.Group(t)
	own, foreign = max(own, foreign), min(own, foreign) // by name, the foreign group comes first
	commitOffset(t, own, topic, 0, 0)
	commitOffset(t, foreign, topic, 0, 0)
	lag := func(args ...string) result {
		done := run(t, command(t, millrace, kafkaEnvironment(t), append([]string{"lag", "--topic", topic}, args...)...))
		require.Zero(t, done.code, done.stderr)
		return done
	}
	require.Regexp(t, "(?s)no group of this database.*other group.*"+own, lag("--database-url", dsn).stdout)

	deadLetter(t, db, own, "e-1")
	first, last, _ := strings.Cut(lag("--database-url", dsn).stdout, "other group")
	require.Contains(t, first, own+" ")
	require.NotContains(t, first, foreign+" ")
	require.Contains(t, last, foreign+" ")
	require.NotContains(t, last, own+" ")

	var document lagDocument
	lag("--database-url", dsn, "--json").document(t, &document)
	require.Len(t, document.Groups, 2)
	require.Equal(t, foreign, document.Groups[0].Group)
	require.NotContains(t, lag().stdout, "other group", "only a database tells which groups are its own")
	require.NotContains(t, lag("--database-url", testkit.DSN(t)).stdout, "other group", "this database has no tables")
}

func TestADroppedTopicIsNamedAndForgottenAlone(t *testing.T) {
	t.Parallel()
	db, dsn := testkit.MigratedDatabase(t)
	live, stuck, dropped, name := testkit.Topic(t, 1), testkit.Topic(t, 1), testkit.Topic(t, 1), testkit.Group(t)
	const unread = 3
	minutesAgo(t, dropped, unread)
	for _, topic := range []string{live, stuck, dropped} {
		commitOffset(t, name, topic, 0, 0)
		testkit.Exec(t, db, "insert into millrace.retention_consumer (consumer, topic) values ($1, $2)", name, topic)
	}
	testkit.Client(t, kgo.ConsumerGroup(name), kgo.ConsumeTopics(live, stuck), kgo.DisableAutoCommit())
	environment := append(kafkaEnvironment(t), "MILLRACE_DATABASE_URL="+dsn)
	forget := "retention forget " + name + " --topic " + dropped + " --reason R"
	require.EventuallyWithT(t, func(c *assert.CollectT) {
		report := run(t, command(t, millrace, environment, "doctor", "--json")).stdout
		assert.Regexp(c, "Consumer "+name+" does not read "+dropped+".*"+forget, report)
		assert.NotContains(c, report, name+" is not running")
	}, time.Minute, 200*time.Millisecond)
	lag := func() string { return says(t, environment, 0, "lag --group "+name) }
	require.NotContains(t, lag(), "other group")

	says(t, environment, 0, forget)
	first, last, _ := strings.Cut(lag(), "other group")
	require.Contains(t, first, live+" ")
	require.NotContains(t, first, dropped+" ")
	require.Contains(t, last, dropped+" ")
	require.NotContains(t, last, live+" ")
	require.Regexp(t, fmt.Sprintf(`"lag": ?%d\b`, unread), says(t, environment, 0, "top --json --interval 100ms"))

	says(t, environment, 0, "retention forget "+name+" --topic "+stuck+" --reason R")
	first, _, _ = strings.Cut(lag(), "other group")
	require.Contains(t, first, stuck+" ", "the consumer still reads this topic")

	var document lagDocument
	run(t, command(t, millrace, environment, "lag", "--json", "--group", name)).document(t, &document)
	require.Len(t, document.Groups, 1)
	require.EqualValues(t, unread, document.Groups[0].Lag, "JSON keeps all of the group's topics")
}
