package console

import (
	"cmp"
	"slices"
	"strings"

	"github.com/millrace-go/millrace/internal/format/usertext"
)

// FiltersInUse names those of the filters that have a value, such as "consumer billing, since 2h". A phone shows this text in place of
// the folded form.
func (p *page) FiltersInUse(names ...string) string {
	labels := map[string]string{"class": "kind", "error": "error contains", "pattern": "error", "type": "event type", "actor": "who"}
	var used []string
	for _, name := range names {
		switch value := p.Query.Get(name); {
		case value == "":
		case name == "rows":
			used = append(used, "one line for each event")
		default:
			used = append(used, cmp.Or(labels[name], name)+" "+short(value))
		}
	}
	return strings.Join(used, ", ")
}

// FailureFilters is FiltersInUse for all filters of the page of failures.
func (p *page) FailureFilters() string {
	return p.FiltersInUse("state", "consumer", "topic", "class", "error", "tenant", "key", "type", "since", "until", "owner", "group", "pattern")
}

// CustomerFilters returns the names of those filters by tenant, key and type that the user may set.
func (p *page) CustomerFilters() []string {
	if p.Contents {
		return []string{"tenant", "key", "type"}
	}
	return []string{"type"}
}

// Selected says which events an action on all that match takes. It is empty for any other action.
func (p *page) Selected() string {
	takesFilters := slices.Contains([]string{"dlq-replay", "dlq-retry", "dlq-discard", "dlq-assign", "outbox-retry", "outbox-skip", "outbox-discard"}, p.Name)
	if !takesFilters || p.Query.Has("event") || p.Query.Has("ticked") || p.Query.Has("tick") {
		return ""
	}
	if used := p.FailureFilters(); used != "" {
		return "These are all events that match: " + used + "."
	}
	return "No filter is set, so these are all such events."
}

// Word returns a filter whose values are keywords.
func (p *page) Word(name string) string { return usertext.Word(p.Query.Get(name)) }

type option struct {
	Value  string
	Chosen bool
}

// Options returns the choices of a filter. They include the applied value even if it is unknown, or the form would hide it.
func (p *page) Options(name string) (options []option) {
	chosen := p.Query.Get(name)
	if name == "class" {
		chosen = p.Word(name)
	}
	for _, value := range slices.Compact(slices.Sorted(slices.Values(append([]string{"", chosen}, p.choices[name]...)))) {
		options = append(options, option{value, value == chosen})
	}
	return options
}
