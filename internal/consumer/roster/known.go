package roster

import (
	_ "embed"
	"strings"
)

// Format is the first format in which consumers declare themselves.
const Format = 28

// offsetsFormat is the first format that stores offsets.
const offsetsFormat = 15

// HandledFormat is the first format in which an event can be handled again.
const HandledFormat = 48

//go:embed sql/inferred.sql
var inferredSQL string

// InFormat adapts a template to a peer's format. The view inbox_consumer needs an alias there. {{skip}}, {{unrouted_type}} and
// {{handled_before}} stand for those columns of the inbox.
func InFormat(template string, format int) string {
	handledBefore := "handled_before"
	if format < HandledFormat {
		handledBefore = "null::timestamptz"
	}
	template = strings.ReplaceAll(template, "{{handled_before}}", handledBefore)
	if format >= Format {
		return strings.NewReplacer("{{skip}}", "skip", "{{unrouted_type}}", "unrouted_type").Replace(template)
	}
	offsets := "{{schema}}.inbox_offset"
	if format < offsetsFormat {
		offsets = "(select null::text as consumer, null::text as topic where false)"
	}
	inferred := strings.ReplaceAll(inferredSQL, "{{offsets}}", offsets)
	return strings.NewReplacer("{{skip}}", "null", "{{unrouted_type}}", "null", "{{owed}}", "false",
		"{{schema}}.inbox_consumer", "(\n"+inferred+")").Replace(template)
}
