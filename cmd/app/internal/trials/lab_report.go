package trials

import (
	"fmt"
	"maps"
	"math"
	"slices"
	"strings"

	"github.com/jedib0t/go-pretty/v6/table"
	"github.com/jedib0t/go-pretty/v6/text"

	"github.com/millrace-go/millrace/cmd/app/internal/command"
	"github.com/millrace-go/millrace/cmd/app/internal/trials/crash"
)

// labReport is the result of the lab. The field names are a contract.
type labReport struct {
	Cases  []labCase `json:"cases"`
	Passed int       `json:"passed"`
	Failed int       `json:"failed"`
	Kills  int       `json:"kills"`
	// Points counts the requested crash points. Reached counts those at which the crash happened.
	Points  int `json:"points"`
	Reached int `json:"reached"`
}

type labCase struct {
	Case       string         `json:"case"`
	Action     string         `json:"action"`
	Relays     int            `json:"relays"`
	Batch      int            `json:"batch"`
	Passed     bool           `json:"passed"`
	Reached    bool           `json:"reached"`
	Expected   string         `json:"expected"`
	Observed   map[string]any `json:"observed"`
	Violations []string       `json:"violations"`
	Kills      int            `json:"kills"`
	Seconds    float64        `json:"seconds"`

	what       string
	remarkable bool // Observed has remarks
}

func newLabReport(results []crash.Result) labReport {
	report := labReport{Cases: []labCase{}}
	for _, r := range results {
		observed := remarks(r)
		remarkable := len(observed) > 0
		maps.Copy(observed, r.Observed)
		report.Cases = append(report.Cases, labCase{
			Case: r.Case, Action: string(r.Action), Relays: r.Relays, Batch: r.Batch, Passed: r.Passed, Reached: r.Reached,
			Expected: r.Expected, Observed: observed, Violations: append([]string{}, r.Violations...), Kills: r.Kills,
			Seconds: roundedSeconds(r.Seconds), what: r.What, remarkable: remarkable,
		})
		if r.Passed {
			report.Passed++
		} else {
			report.Failed++
		}
		report.Kills += r.Kills
		if r.Action != "" {
			report.Points++
		}
		if r.Action != "" && r.Reached {
			report.Reached++
		}
	}
	return report
}

// remarks returns the observations that the table shows even for a case that has passed.
func remarks(r crash.Result) map[string]any {
	all := map[string]any{}
	if r.LostLeases > 0 {
		all["lost_leases"] = r.LostLeases
	}
	if r.SecondTry {
		all["second_try"] = true
	}
	if r.NeedsShards > 0 {
		all["needs_shards"] = r.NeedsShards
	}
	return all
}

func roundedSeconds(s float64) float64 { return math.Round(s*1000) / 1000 }

// show draws a grid of crash points and actions. It then compares expected and observed results for the named cases, the sweep,
// the failed cases and those with remarks.
func (r labReport) show(t table.Writer) {
	actions := slices.DeleteFunc(crash.Actions(), func(a crash.Action) bool {
		return !slices.ContainsFunc(r.Cases, func(c labCase) bool { return c.Action == string(a) })
	})
	header := table.Row{"case", "what happens"}
	for _, a := range actions {
		header = append(header, string(a))
	}
	t.AppendHeader(append(header, "ok"))
	var names []string
	for _, c := range r.Cases {
		if !slices.Contains(names, c.Case) {
			names = append(names, c.Case)
		}
	}
	for _, name := range names {
		row, what := table.Row{name, ""}, ""
		for _, a := range actions {
			row = append(row, r.mark(name, string(a)))
		}
		for _, c := range r.Cases {
			if c.Case == name {
				what = c.what
			}
		}
		row[1] = what
		t.AppendRow(append(row, r.mark(name, "")))
	}
	t.AppendFooter(table.Row{fmt.Sprintf("%d passed", r.Passed),
		command.Verdict(r.Failed) + command.Painted(fmt.Sprintf(" failed, %d of %d crash points reached, %d kills", r.Reached, r.Points, r.Kills))})
	for _, c := range r.Cases {
		if c.Passed && !c.remarkable && c.Action != "" && !strings.HasPrefix(c.Case, crash.BoundariesCase) {
			continue
		}
		t.AppendSeparator()
		t.AppendRow(table.Row{c.title(), fmt.Sprintf("%s relays %d, batch %d", c.Action, c.Relays, c.Batch)})
		t.AppendRow(table.Row{"", "expected: " + c.Expected})
		t.AppendRow(table.Row{"", "observed: " + c.observed()})
		for _, v := range c.Violations {
			t.AppendRow(table.Row{"", v})
		}
	}
}

// mark summarises the cases with this name and action. An empty action selects all cases of the name.
func (r labReport) mark(name, action string) command.Painted {
	passed, all := 0, 0
	for _, c := range r.Cases {
		if c.Case == name && (action == "" || c.Action == action) {
			all++
			if c.Passed {
				passed++
			}
		}
	}
	switch {
	case all == 0:
		return "."
	case passed < all:
		return command.Paint(text.FgRed, fmt.Sprintf("%d of %d", passed, all))
	case all == 1:
		return command.Paint(text.FgGreen, "ok")
	}
	return command.Paint(text.FgGreen, fmt.Sprintf("%d ok", all))
}

func (c labCase) title() any {
	if c.Passed {
		return c.Case
	}
	return command.Paint(text.FgRed, c.Case)
}

func (c labCase) observed() string {
	var parts []string
	for _, name := range slices.Sorted(maps.Keys(c.Observed)) {
		parts = append(parts, fmt.Sprintf("%s %v", strings.ReplaceAll(name, "_", " "), c.Observed[name]))
	}
	return strings.Join(parts, ", ")
}
