package migrations_test

import (
	"strings"
	"testing"

	"github.com/lib/pq"
	"github.com/stretchr/testify/require"

	"github.com/millrace-go/millrace/internal/base/naming"
	"github.com/millrace-go/millrace/internal/tools/testkit"
)

func TestTheOutboxTakesTheSameTopicsAsGoUnderEachCollation(t *testing.T) {
	t.Parallel()
	db := testkit.Migrated(t)
	topics := pq.StringArray{"", ".", "..", "...", "a\u212a", strings.Repeat("a", 249), strings.Repeat("a", 250)}
	for c := rune(1); c < 0x250; c++ {
		topics = append(topics, "a"+string(c))
	}
	var valid []string
	for _, topic := range topics {
		if naming.ValidateTopic(topic) == nil {
			valid = append(valid, topic)
		}
	}
	for _, collation := range testkit.Column[string](t, db,
		`select quote_ident(collname) from pg_collation where collname in ('default', 'C', 'et-x-icu', 'tr-x-icu', 'en_US.utf8')`) {
		require.Equal(t, valid, testkit.Column[string](t, db, `select topic from unnest($1::text[]) topic
			where millrace.outbox_valid('id', topic collate `+collation+`, 'fact', 1, null, null, null)`, topics), collation)
	}
}
