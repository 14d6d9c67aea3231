package console

import (
	"cmp"
	"strings"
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
