//go:build gate

package publish

import (
	"fmt"
	"strings"
	"testing"

	"github.com/stretchr/testify/require"

	"github.com/millrace-go/millrace/internal/tools/testkit"
)

func TestABatchOfSeveralPartsIsOneTransaction(t *testing.T) {
	t.Parallel()
	p := newTopic(t, testkit.Migrated(t), "large")
	p.Batch = 10
	large := `{"payload":"a"` + strings.Repeat(" ", partBytes) + "}\n"
	require.Equal(t, 2, p.publish(large+lines("b!")).Skipped)
	require.Empty(t, p.letters())
	p.publish(large + lines("b"))
	require.Equal(t, "ab", p.letters())
}

func TestCaseIsWarnedOfLateInAFile(t *testing.T) {
	t.Parallel()
	p := newTopic(t, testkit.Migrated(t), "case")
	p.Batch = maxCompared
	const line = `{"event_id":%q,"aggregate_type":"a","aggregate_id":%[1]q,"aggregate_version":1,"payload":1}` + "\n"
	var file strings.Builder
	for i := range thoroughNames / 2 {
		fmt.Fprintf(&file, line, fmt.Sprint("id-", i))
	}
	p.publish(file.String() + fmt.Sprintf(line, "Id-7") + fmt.Sprintf(line, "ID-"))
	require.Equal(t, 2, strings.Count(p.said, "warning"), p.said)
	require.Equal(t, 2, strings.Count(p.said, `"Id-7" differs from the stored "id-7"`), p.said)
}
