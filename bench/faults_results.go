package main

import (
	"cmp"
	"errors"
	"fmt"
	"io"
	"slices"
	"strconv"
	"strings"
	"text/tabwriter"

	"github.com/millrace-go/millrace/internal/tools/measure"
)

// faultResults is the whole comparison of faults.
type faultResults struct {
	Kafka   string        `json:"kafka"`
	Seconds float64       `json:"fault_seconds"`
	Results []faultResult `json:"results"`
}

type faultResult struct {
	Contender string         `json:"contender"`
	Settings  string         `json:"settings"`
	Postgres  string         `json:"postgres"`
	Outcomes  []faultOutcome `json:"outcomes"` // in the same order for each contender
}

// faultOutcome counts the events of one turn.
type faultOutcome struct {
	Fault     string `json:"fault"`
	Meanwhile *int   `json:"handled_meanwhile"` // before the fault ended; nil if it does not end by itself
	Unaided   int    `json:"handled_by_itself"` // before any remedy
	Poisoned  int    `json:"poisoned"`
	Refused   bool   `json:"large_event_refused"`
	Remedy    string `json:"remedy"` // "" if none was applied
	// WaitSeconds is the time after the fault until each event was handled or poisoned, or until the wait was given up.
	WaitSeconds float64 `json:"wait_seconds"`

	Handled    int `json:"handled"` // this and the following are counted after the remedy
	Lost       int `json:"lost"`
	Duplicated int `json:"duplicated"`
	Reordered  int `json:"reordered"`
}

// conclude counts the final effects.
func (o *faultOutcome) conclude(effects []int64) {
	all := tallyEffects(effects)
	o.Handled, o.Lost, o.Reordered = all.Distinct, faultEvents-all.Distinct, all.Reordered
	o.Duplicated = len(effects) - len(slices.Compact(slices.Sorted(slices.Values(effects)))) // a doubled probe counts too
	if o.Remedy == "" {
		o.Unaided = o.Handled
	}
}

func tallyEffects(events []int64) (all measure.Tally) {
	for _, n := range events {
		if n >= 0 {
			all.Add(int(n), int(n)%faultKeys, 0)
		}
	}
	return all
}

// trouble judges only Millrace, because Watermill does not make these promises.
func (r faultResults) trouble() bool {
	return slices.ContainsFunc(r.Results, func(one faultResult) bool {
		return one.Contender == nameOneShard && slices.ContainsFunc(one.Outcomes, faultOutcome.trouble)
	})
}

// trouble includes a large event that was accepted, because Kafka will never take it.
func (o faultOutcome) trouble() bool {
	return o.Lost != 0 || o.Duplicated > 0 || o.Reordered > 0 || o.Poisoned > 0 || o.Fault == largeEvent && !o.Refused
}

func (r faultResults) show(out io.Writer) error {
	rows := []string{"fault\tcontender\thandled by itself\tof those, delayed\tpoisoned\thandled by the remedy\tlost\tduplicated\tout of order\tremedy"}
	for i := range r.Results[0].Outcomes {
		for _, one := range r.Results {
			rows = append(rows, one.Outcomes[i].row(one.Contender))
		}
	}
	rows = append(rows, "",
		fmt.Sprintf("%d events of %d keys on %d partitions. %s; %s", faultEvents, faultKeys, partitions, r.Results[0].Postgres, r.Kafka),
		fmt.Sprintf("The outage, the open transaction and the handler's failures last %g s.", r.Seconds),
		"A delayed event took effect only after the fault had ended, within the time in brackets.")
	for _, one := range r.Results {
		rows = append(rows, one.Contender+": "+one.Settings)
	}
	table := tabwriter.NewWriter(out, 0, 0, 2, ' ', 0)
	_, err := fmt.Fprintln(table, strings.Join(rows, "\n"))
	return errors.Join(err, table.Flush())
}

func (o faultOutcome) row(contender string) string {
	delayed, remedy := notMeasured, cmp.Or(o.Remedy, "none")
	if o.Meanwhile != nil {
		delayed = strconv.Itoa(o.Unaided - *o.Meanwhile)
		if o.Unaided > *o.Meanwhile {
			delayed += fmt.Sprintf(" (%.0f s)", o.WaitSeconds)
		}
	}
	if o.Refused {
		remedy += "; the large event's writer got an error"
	}
	return fmt.Sprintf("%s\t%s\t%d\t%s\t%d\t%d\t%d\t%d\t%d\t%s",
		o.Fault, contender, o.Unaided, delayed, o.Poisoned, o.Handled-o.Unaided, o.Lost, o.Duplicated, o.Reordered, remedy)
}
