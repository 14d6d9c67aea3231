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
	// Alone has the services without Kafka, which meet other faults.
	Alone         []faultResult `json:"postgres_alone,omitempty"`
	BacklogEvents int           `json:"backlog_events"`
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
	// PeakMiB is the most resident memory of the service's process. Only the backlog measures it, and only on Linux.
	PeakMiB float64 `json:"peak_rss_mib,omitempty"`

	Handled    int `json:"handled"` // this and the following are counted after the remedy
	Lost       int `json:"lost"`
	Duplicated int `json:"duplicated"`
	Reordered  int `json:"reordered"`
}

// expectation says that the effects have the numbers from 0, and that the numbers of a key have the same remainder.
type expectation struct{ effects, keys int }

// usualEffects is the expectation of each fault but the backlog.
func usualEffects() expectation { return expectation{effects: faultEvents, keys: faultKeys} }

// conclude compares the final effects with the usual ones.
func (o *faultOutcome) conclude(effects []int64) { o.compare(effects, usualEffects()) }

func (o *faultOutcome) compare(effects []int64, expected expectation) {
	all := expected.tally(effects)
	o.Handled, o.Lost, o.Reordered = all.Distinct, expected.effects-all.Distinct, all.Reordered
	o.Duplicated = len(effects) - len(slices.Compact(slices.Sorted(slices.Values(effects)))) // a duplicated probe counts too
	if o.Remedy == "" {
		o.Unaided = o.Handled
	}
}

func tallyEffects(events []int64) measure.Tally { return usualEffects().tally(events) }

func (e expectation) tally(events []int64) (all measure.Tally) {
	for _, n := range events {
		if n >= 0 {
			all.Add(int(n), int(n)%e.keys, 0)
		}
	}
	return all
}

// trouble judges only Millrace, because Watermill does not make these promises.
func (r faultResults) trouble() bool {
	return slices.ContainsFunc(slices.Concat(r.Results, r.Alone), func(one faultResult) bool {
		return isMillrace(one.Contender) && slices.ContainsFunc(one.Outcomes, faultOutcome.trouble)
	})
}

// trouble includes a large event that was accepted, because Kafka will never take it.
func (o faultOutcome) trouble() bool {
	return o.Lost != 0 || o.Duplicated > 0 || o.Reordered > 0 || o.Poisoned > 0 || o.Fault == largeEvent && !o.Refused
}

func (r faultResults) show(out io.Writer) error {
	var tables []string
	if len(r.Results) > 0 {
		tables = append(tables, strings.Join(r.kafkaRows(), "\n"))
	}
	if len(r.Alone) > 0 {
		tables = append(tables, strings.Join(r.aloneRows(), "\n"))
	}
	table := tabwriter.NewWriter(out, 0, 0, 2, ' ', 0)
	_, err := fmt.Fprintln(table, strings.Join(tables, "\n\n"))
	return errors.Join(err, table.Flush())
}

func (r faultResults) kafkaRows() []string {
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
	return rows
}

func (r faultResults) aloneRows() []string {
	rows := []string{"on PostgreSQL alone\tcontender\teffects\twait, s\tpeak memory, MiB\tlost\tduplicated\tout of order"}
	for i := range r.Alone[0].Outcomes {
		for _, one := range r.Alone {
			rows = append(rows, one.Outcomes[i].aloneRow(one.Contender))
		}
	}
	rows = append(rows, "",
		fmt.Sprintf("The kill meets %d events of %d keys. %s", faultEvents, faultKeys, r.Alone[0].Postgres),
		fmt.Sprintf("The backlog has %d events of %d bytes for each of %d handlers, which take %s for the first %g s.",
			r.BacklogEvents, backlogBytes, backlogConsumers, slowHandlerTime, r.Seconds),
		"The wait lasts from the restart, or from the end of the slow time, until the last effect.")
	for _, one := range r.Alone {
		rows = append(rows, one.Contender+": "+one.Settings)
	}
	return rows
}

func (o faultOutcome) aloneRow(contender string) string {
	peak := notMeasured
	if o.PeakMiB > 0 {
		peak = fmt.Sprintf("%.0f", o.PeakMiB)
	}
	return fmt.Sprintf("%s\t%s\t%d\t%.1f\t%s\t%d\t%d\t%d", o.Fault, contender, o.Handled, o.WaitSeconds, peak, o.Lost, o.Duplicated, o.Reordered)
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
