package inbox

// A handler may publish an event, such as "sold out", and then return an error. That event is rolled back. An operator must be able to see
// this, so the first line of the column stack has the number of such events. In the error's text, it would split the error's group.

import (
	"strconv"
	"strings"
)

const rolledBackPrefix = "Published events that were rolled back: "

// WithRolledBack returns the Death of an attempt that has published this many events.
func (d Death) WithRolledBack(events int) Death {
	if events > 0 {
		d.Stack = rolledBackPrefix + strconv.Itoa(events) + "\n" + d.Stack
	}
	return d
}

// CutRolledBack splits a stored stack into the number of WithRolledBack and the rest.
func CutRolledBack(stack string) (events int, rest string) {
	line, rest, _ := strings.Cut(stack, "\n")
	number, found := strings.CutPrefix(line, rolledBackPrefix)
	if events, err := strconv.Atoi(number); found && err == nil {
		return events, rest
	}
	return 0, stack
}
