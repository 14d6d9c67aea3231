package cli_test

import (
	"encoding/json"
	"fmt"
	"os"
	"strings"
	"syscall"
	"testing"
	"time"

	"github.com/stretchr/testify/require"
	"github.com/twmb/franz-go/pkg/kadm"
	"github.com/twmb/franz-go/pkg/kgo"

	"github.com/millrace-go/millrace/internal/tools/testkit"
)

func kafkaEnvironment(t *testing.T) []string {
	t.Helper()
	return []string{"MILLRACE_KAFKA_BROKERS=" + strings.Join(testkit.Kafka(t), ",")}
}

func TestConsumeShowsRecordsAsTheyAre(t *testing.T) {
	t.Parallel()
	topic := testkit.Topic(t, 1)
	testkit.Produce(t,
		&kgo.Record{Topic: topic, Key: []byte("k"), Value: []byte("{\n \"n\": 12345678901234567890,\n \"h\": \"<a>\"\n}"), Headers: []kgo.RecordHeader{
			{Key: "event_id", Value: []byte("e-1")}, {Key: "raw", Value: []byte{0xff}}, {Key: "none"},
		}},
		&kgo.Record{Topic: topic, Value: []byte{0, 0xff}},
		&kgo.Record{Topic: topic, Key: []byte{}, Value: nil},
		&kgo.Record{Topic: topic, Value: []byte("null")},
		&kgo.Record{Topic: topic, Value: []byte{}},
	)
	done := run(t, command(t, millrace, kafkaEnvironment(t), "consume", "--topic", topic, "--max", "5"))
	require.Zero(t, done.code, done.stderr)
	lines := strings.Split(strings.TrimSpace(done.stdout), "\n")
	require.Len(t, lines, 5)
	var first map[string]any
	require.NoError(t, json.Unmarshal([]byte(lines[0]), &first))
	require.Equal(t, map[string]any{"event_id": "e-1", "raw": map[string]any{"base64": "/w=="}, "none": nil}, first["headers"])
	require.Equal(t, "k", first["key"])
	require.Equal(t, "e-1", first["event_id"])
	require.Contains(t, lines[0], `"payload":{"n":12345678901234567890,"h":"<a>"}`)
	require.Contains(t, lines[1], `"payload":null,"payload_base64":"AP8="`)
	require.Contains(t, lines[1], `"key":null`)
	require.Contains(t, lines[2], `"payload":null,"tombstone":true`)
	require.Contains(t, lines[2], `"key":""`)
	require.True(t, strings.HasSuffix(lines[3], `"payload":null}`), "JSON's null is no tombstone: %s", lines[3])
	require.NotContains(t, lines[4], "tombstone")
}

func TestAnInterruptSaysSo(t *testing.T) {
	t.Parallel()
	topic := testkit.Topic(t, 1)
	testkit.Produce(t, &kgo.Record{Topic: topic, Value: []byte("1")})
	output, err := os.Create(t.TempDir() + "/out")
	require.NoError(t, err)
	defer func() { require.NoError(t, output.Close()) }()
	var stderr strings.Builder
	cmd := command(t, millrace, kafkaEnvironment(t), "consume", "--topic", topic)
	cmd.Stdout, cmd.Stderr = output, &stderr
	require.NoError(t, cmd.Start())
	require.Eventually(t, func() bool {
		info, err := output.Stat()
		return err == nil && info.Size() > 0
	}, time.Minute, 5*time.Millisecond)
	require.NoError(t, cmd.Process.Signal(syscall.SIGINT))
	require.Error(t, cmd.Wait())
	require.Equal(t, 130, cmd.ProcessState.ExitCode())
	require.Contains(t, stderr.String(), "interrupted")
}

type lagDocument struct {
	Groups []struct {
		Group, State string
		Lag          int64
		BehindLog    bool `json:"behind_log"`
		Partitions   []struct {
			Topic              string
			Partition          int32
			Start, End, Lag    int64
			Committed          *int64
			OldestUnfinishedMS *int64 `json:"oldest_unfinished_ms"`
			BehindLog          bool   `json:"behind_log"`
			LostFrom           *int64 `json:"lost_from"`
			LostTo             *int64 `json:"lost_to"`
		}
	}
}

func commitOffset(t *testing.T, group, topic string, partition int32, offset int64) {
	t.Helper()
	offsets := kadm.Offsets{}
	offsets.AddOffset(topic, partition, offset, -1)
	require.NoError(t, testkit.Admin(t).CommitAllOffsets(t.Context(), group, offsets))
}

// minutesAgo writes n records to partition 0, one for each of the last n minutes.
func minutesAgo(t *testing.T, topic string, n int) {
	t.Helper()
	client := testkit.Client(t, kgo.RecordPartitioner(kgo.ManualPartitioner()))
	for i := range n {
		record := &kgo.Record{Topic: topic, Value: fmt.Append(nil, i), Timestamp: time.Now().Add(time.Duration(i-n) * time.Minute)}
		require.NoError(t, client.ProduceSync(t.Context(), record).FirstErr())
	}
}

// This test is not parallel, because it reads every group of the shared broker.
func TestLagSaysHowFarGroupsAre(t *testing.T) {
	topic, other := testkit.Topic(t, 1), testkit.Topic(t, 1)
	behind, done, elsewhere := testkit.Group(t), testkit.Group(t), testkit.Group(t)
	minutesAgo(t, topic, 10)
	commitOffset(t, behind, topic, 0, 4)
	commitOffset(t, done, topic, 0, 10)
	commitOffset(t, elsewhere, other, 0, 0)

	result := run(t, command(t, millrace, kafkaEnvironment(t), "lag", "--topic", topic, "--json"))
	require.Zero(t, result.code, result.stderr)
	var document lagDocument
	result.document(t, &document)
	require.Len(t, document.Groups, 2, result.stdout)
	for _, g := range document.Groups {
		require.Len(t, g.Partitions, 1)
		p := g.Partitions[0]
		require.Equal(t, topic, p.Topic)
		require.EqualValues(t, 10, p.End)
		require.False(t, p.BehindLog)
		require.Nil(t, p.LostFrom)
		if g.Group == done {
			require.Zero(t, g.Lag)
			require.Nil(t, p.OldestUnfinishedMS)
			continue
		}
		require.Equal(t, behind, g.Group)
		require.EqualValues(t, 6, g.Lag)
		require.EqualValues(t, 4, *p.Committed)
		require.InDelta(t, 6*time.Minute.Milliseconds(), *p.OldestUnfinishedMS, 30_000)
	}
	require.Equal(t, []string{
		"groups", "groups[].behind_log", "groups[].group", "groups[].lag", "groups[].partitions", "groups[].partitions[].behind_log",
		"groups[].partitions[].committed", "groups[].partitions[].end", "groups[].partitions[].lag", "groups[].partitions[].lost_from",
		"groups[].partitions[].lost_to", "groups[].partitions[].oldest_unfinished_ms", "groups[].partitions[].partition",
		"groups[].partitions[].start", "groups[].partitions[].topic", "groups[].state",
	}, result.names(t))

	all := run(t, command(t, millrace, kafkaEnvironment(t), "lag"))
	require.Zero(t, all.code, all.stderr)
	for _, group := range []string{behind, done, elsewhere} {
		require.Contains(t, all.stdout, group)
	}
	require.Regexp(t, `\b6m\d+s\b`, all.stdout)
}

func TestLagSaysWhatAGroupHasLost(t *testing.T) {
	t.Parallel()
	topic, group := testkit.Topic(t, 2), testkit.Group(t)
	minutesAgo(t, topic, 10)
	commitOffset(t, group, topic, 0, 2)
	before := kadm.Offsets{}
	before.AddOffset(topic, 0, 7, -1)
	deleted, err := testkit.Admin(t).DeleteRecords(t.Context(), before)
	require.NoError(t, err)
	require.NoError(t, deleted.Error())

	result := run(t, command(t, millrace, kafkaEnvironment(t), "lag", "--group", group, "-o", "json"))
	require.Zero(t, result.code, result.stderr)
	var document lagDocument
	result.document(t, &document)
	require.Len(t, document.Groups, 1)
	require.True(t, document.Groups[0].BehindLog)
	require.Len(t, document.Groups[0].Partitions, 2, "those nothing is committed of, too")
	p := document.Groups[0].Partitions[0]
	require.True(t, p.BehindLog)
	require.EqualValues(t, 2, *p.LostFrom)
	require.EqualValues(t, 7, *p.LostTo)
	require.EqualValues(t, 3, p.Lag)
	require.InDelta(t, 3*time.Minute.Milliseconds(), *p.OldestUnfinishedMS, 30_000)
	require.Nil(t, document.Groups[0].Partitions[1].Committed)
	shown := run(t, command(t, millrace, kafkaEnvironment(t), "lag", "--group", group))
	require.Contains(t, shown.stdout, "behind the log: offsets 2 to 6 are lost")
}

func TestLagOfWhatDoesNotExistIsNotFound(t *testing.T) {
	t.Parallel()
	topic, group := testkit.Topic(t, 1), testkit.Group(t)
	commitOffset(t, group, topic, 0, 0)
	for _, args := range [][]string{{"--group", group + "-absent"}, {"--group", group, "--group", "absent"}, {"--topic", topic + "-absent"}} {
		result := run(t, command(t, millrace, kafkaEnvironment(t), append([]string{"lag"}, args...)...))
		require.Equal(t, 5, result.code, result.stderr)
		require.Empty(t, result.stdout)
	}
}
