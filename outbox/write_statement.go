package outbox

// This file builds the INSERT for checked events.

import (
	_ "embed"
	"strconv"
	"strings"

	wsql "github.com/ThreeDotsLabs/watermill-sql/v3/pkg/sql"

	"github.com/millrace-go/millrace/event"
	"github.com/millrace-go/millrace/internal/database/postgres"
	"github.com/millrace-go/millrace/internal/format/stored"
)

var (
	//go:embed sql/insert.sql
	insertSQL string
	//go:embed sql/insert_plain.sql
	insertPlainSQL string
)

// These are the numbers of parameters for each event, in insert.sql and in insert_plain.sql.
const columnCount, plainCount = 13, 5

// query builds the INSERT. An event that asks for its aggregate's next version gets a statement that also computes this version.
func (in insertion) query(schema string) wsql.Query {
	if in.rows[0].AggregateVersion == nextVersion {
		return insertNext(schema, &in.rows[0])
	}
	for i := range in.rows {
		if !isPlain(&in.rows[i]) {
			return in.full(schema)
		}
	}
	return in.plain(schema)
}

// isPlain reports whether the columns that insert_plain.sql leaves out have their defaults.
func isPlain(s *stored.Event) bool {
	return s.Kind == event.KindFact && s.EventVersion == 1 && s.AggregateType == "" && s.Tenant == "" && s.DeliverAt.IsZero()
}

// plain builds a shorter INSERT, because each parameter costs time in the driver and in PostgreSQL.
func (in insertion) plain(schema string) wsql.Query {
	v := newValues(postgres.Statement(insertPlainSQL, schema), (1+plainCount)*len(in.rows))
	v.args = append(v.args, in.rows[0].Topic) // all rows have one topic
	for i := range in.rows {
		s := &in.rows[i]
		v.addRow("($1, ", s.EventID, s.EventType, keyOf(s), postgres.Nullable(s.Payload), s.MetadataText())
	}
	return v.query("")
}

// full builds the INSERT with all columns.
func (in insertion) full(schema string) wsql.Query {
	return in.between(postgres.Statement(insertSQL, schema), "")
}

// between builds a statement from three parts: the text before, a list of all columns for each row, and the text after.
func (in insertion) between(before, after string) wsql.Query {
	v := newValues(before, columnCount*len(in.rows))
	for i := range in.rows {
		s := &in.rows[i]
		v.addRow("(", s.EventID, s.Topic, s.Kind, orNull(s.AggregateType), orNull(s.AggregateID), orNull(s.AggregateVersion),
			s.EventType, s.EventVersion, orNull(s.Tenant), keyOf(s), postgres.Nullable(s.Payload), s.MetadataText(), orNull(s.DeliverAt))
	}
	return v.query(after)
}

// values is a statement that ends in the lists "($1, $2),($3, $4)," and has their arguments.
type values struct {
	text []byte
	args []any
}

func newValues(before string, parameters int) values {
	text := make([]byte, 0, len(before)+parameters*len(", $1234"))
	return values{append(text, before...), make([]any, 0, parameters)}
}

// addRow adds a list that begins with opening, and continues with a parameter for each argument.
func (v *values) addRow(opening string, args ...any) {
	separator := opening
	for _, arg := range args {
		v.args = append(v.args, arg)
		v.text = append(append(v.text, separator...), '$')
		v.text = strconv.AppendInt(v.text, int64(len(v.args)), 10)
		separator = ", "
	}
	v.text = append(v.text, "),"...)
}

func (v *values) query(after string) wsql.Query {
	return wsql.Query{Query: strings.TrimSuffix(string(v.text), ",") + after, Args: v.args}
}

// keyOf returns a plain value, because drivers take a slower path for an sql.NullString.
func keyOf(s *stored.Event) any {
	if !s.PartitionKey.Valid {
		return nil
	}
	return s.PartitionKey.String
}

// orNull turns the zero value into SQL's null.
func orNull[T comparable](v T) any {
	if v == *new(T) {
		return nil
	}
	return v
}
