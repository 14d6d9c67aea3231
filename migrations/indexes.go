package migrations

import (
	"context"
	_ "embed"
	"errors"
	"regexp"
	"strings"

	"github.com/millrace-go/millrace/internal/database/indexes"
)

//go:embed sql/valid_indexes.sql
var validIndexesSQL string

// builtBeforehand matches an index that an operator may have built before its migration.
var builtBeforehand = regexp.MustCompile(`index if not exists (\w+)`)

// requireValidIndexes returns SQL that fails if the statements would accept an invalid index. It returns "" if they accept none.
func requireValidIndexes(statements string) string {
	var names []string
	for _, match := range builtBeforehand.FindAllStringSubmatch(statements, -1) {
		names = append(names, match[1])
	}
	if len(names) == 0 {
		return ""
	}
	return strings.NewReplacer("{{invalid}}", indexes.InvalidSQL, "{{names}}", strings.Join(names, ",")).Replace(validIndexesSQL)
}

// warnOfIndexes logs the invalid indexes. They do not fail Up, because a program must be able to start during a REINDEX.
func (m *migrator) warnOfIndexes(ctx context.Context) error {
	problems, err := indexes.Invalid(ctx, m.db, m.config.Schema)
	for _, problem := range problems {
		m.config.Logger.Error("An index is invalid", errors.New(problem), nil)
	}
	return err
}
