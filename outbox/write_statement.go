package outbox

// This file builds the INSERT for checked events.

import (
	_ "embed"
	"slices"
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
	before := postgres.Statement(insertPlainSQL, schema)
	text := append(make([]byte, 0, len(before)+len(in.rows)*(plainCount+1)*len(", $1234")), before...)
	args := append(make([]any, 0, 1+plainCount*len(in.rows)), in.rows[0].Topic) // all rows have one topic
	for i := range in.rows {
		s := &in.rows[i]
		text = append(text, "($1"...)
		for _, arg := range [plainCount]any{s.EventID, s.EventType, keyOf(s), postgres.Nullable(s.Payload), s.MetadataText()} {
			args = append(args, arg)
			text = strconv.AppendInt(append(text, ", $"...), int64(len(args)), 10)
		}
		text = append(text, "),"...)
	}
	return wsql.Query{Query: string(text[:len(text)-1]), Args: args}
}

// full builds the INSERT with all columns.
func (in insertion) full(schema string) wsql.Query {
	return in.between(postgres.Statement(insertSQL, schema), "")
}

// between builds a statement from three parts: the text before, a list "($1, $2, ...)" for each row, and the text after.
func (in insertion) between(before, after string) wsql.Query {
	text := slices.Grow([]byte(before), columnCount*len(in.rows)*len(", $1234"))
	args := make([]any, 0, columnCount*len(in.rows))
	for i := range in.rows {
		s := &in.rows[i]
		for column := range columnCount {
			separator := ", $"
			if column == 0 {
				separator = "($"
			}
			text = strconv.AppendInt(append(text, separator...), int64(columnCount*i+column+1), 10)
		}
		text = append(text, "),"...)
		args = append(args, s.EventID, s.Topic, s.Kind, orNull(s.AggregateType), orNull(s.AggregateID), orNull(s.AggregateVersion),
			s.EventType, s.EventVersion, orNull(s.Tenant), keyOf(s), postgres.Nullable(s.Payload), s.MetadataText(), orNull(s.DeliverAt))
	}
	return wsql.Query{Query: strings.TrimSuffix(string(text), ",") + after, Args: args}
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
