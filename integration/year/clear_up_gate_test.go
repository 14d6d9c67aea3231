//go:build gate

package year_test

import (
	"fmt"
	"regexp"
	"strconv"
	"strings"

	"github.com/millrace-go/millrace/internal/retentionrule"
	"github.com/millrace-go/millrace/retention"
)

const (
	// longAge is longer than every age of retention.
	longAge = 400 * day
	// rounds is how often the operator may try. In the first round the operator mends, and in later ones gives up.
	rounds = 4
)

// clearUp checks the third rule. An operator waits until all rows are old, asks why they stay, and runs the commands that Millrace
// shows. In the end no table may mention an event.
func (w *world) clearUp() {
	for _, name := range consumers {
		w.setPaused(w.consumers[name], false)
	}
	w.take("work")
	if w.keep == retention.Forever { // no event would ever be old
		w.take("upkeep")
		w.take("keep 60")
		w.oracle.outlived = true
	}
	for round := 1; ; round++ {
		w.log("round %d of clearing up", round)
		w.pass(longAge)
		open := w.reconcile(true)
		w.upkeep()
		w.upkeep() // inbox rows go in the pass after their events
		left := w.leftOver()
		if len(left) == 0 {
			return
		}
		shown := w.reasonsShown()
		if len(open) > 0 {
			shown[openFinding] = w.reportsShown()
		}
		if round > rounds {
			fail(eternalRow, "rows %v stay, with the reasons %v and the findings %v", left, sorted(shown), open)
		}
		w.remedy(shown, round > 1)
	}
}

// leftOver counts the rows that mention an event, in whatever table. Only the list of erased events must stay.
func (w *world) leftOver() (left []string) {
	for _, home := range w.inUse() {
		var counts []string
		for _, table := range w.db[home].column("select tablename::text from pg_tables where schemaname = 'millrace' and tablename <> 'erased_event'") {
			counts = append(counts, fmt.Sprintf(`select '%s.%s ' || count(*) from millrace.%[2]s r where r::text ~ 'event-\d' having count(*) > 0`, home, table))
		}
		counts = append(counts,
			fmt.Sprintf("select '%s.outbox_receipt_batch ' || count(*) from millrace.outbox_receipt_batch having count(*) > 0", home),
			fmt.Sprintf("select '%s.ledger_run ' || count(*) from millrace.ledger_run having count(*) > 2", home))
		left = append(left, w.db[home].column(strings.Join(counts, " union all "))...)
	}
	return left
}

// advice is what Millrace tells the operator to do, for each reason to keep rows.
type advice map[string]string

// openFinding is the reason that a reconciliation gives.
const openFinding = "open finding"

// names reports whether the advice for a reason names a command.
func (a advice) names(reason, command string) bool {
	return regexp.MustCompile(`millrace ` + command + `([ .]|$)`).MatchString(a[reason])
}

var keptLine = regexp.MustCompile(`kept: (\w+)\W+(\d+)`)

// reasonsShown returns the reasons that a dry run gives for keeping rows. It must have one for each event, and name a command for
// each reason that does not end by itself.
func (w *world) reasonsShown() advice {
	shown := advice{}
	for _, home := range w.inUse() {
		own := ""
		if home == shop {
			own = fmt.Sprintf("MILLRACE_RETENTION_OUTBOX=%s MILLRACE_RETENTION_ARCHIVE=%s", w.keep, w.archive)
		}
		out, _ := w.millrace(home, "%s retention run --dry-run", own)
		kept := 0
		for _, match := range keptLine.FindAllStringSubmatch(out, -1) {
			reason := match[1]
			shown[reason], kept = regexp.MustCompile(reason+`: .*millrace .*`).FindString(out), kept+must(strconv.Atoi(match[2]))
			if shown[reason] == "" && reason != retentionrule.KeptEvent && reason != retentionrule.KeptTooYoung {
				fail(eternalRow, "no command is shown for %s:\n%s", reason, out)
			}
		}
		if home == shop && kept < len(w.oracle.outbox) {
			fail(eternalRow, "%d old events stay, and reasons are shown for %d rows:\n%s", len(w.oracle.outbox), kept, out)
		}
	}
	return shown
}

func (w *world) reportsShown() (all string) {
	for _, home := range w.inUse() {
		out, _ := w.millrace(home, "reconcile report")
		all += out
	}
	return all
}

// remedy runs a command only if the advice names it, and only in the case that the advice names it for. It does not touch the
// broker. Afterwards the services run as on any day.
func (w *world) remedy(shown advice, giveUp bool) {
	if giveUp && shown.names(openFinding, "reconcile explain") {
		w.take("explain")
	} else if shown.names(openFinding, "reconcile repair") {
		w.take("repair")
	}
	for _, name := range consumers {
		if c := w.consumers[name]; c.topic != "" {
			w.remedyConsumer(c, shown, giveUp)
		}
	}
	for _, topic := range topics {
		if giveUp && w.oracle.disturbed[topic] && shown.names(retentionrule.KeptNotCommitted, "retention forget-topic") {
			for _, home := range w.inUse() {
				w.millrace(home, "retention forget-topic %s --reason year", topic)
			}
		}
	}
	if giveUp && shown.names(retentionrule.KeptPoisoned, "retention forget-topic TOPIC --override") {
		w.giveUpPoison()
	} else if shown.names(retentionrule.KeptPoisoned, "reconcile refill") {
		w.triage()
	}
	if giveUp && shown.names(retentionrule.KeptUnread, "retention forget-topic TOPIC --override") {
		for _, topic := range w.db[shop].column("select topic from millrace.outbox except select topic from millrace.inbox_consumer where not gone") {
			w.millrace(shop, "retention forget-topic %s --override --reason year", topic)
		}
	}
	w.take("work")
	w.take("reconcile")
}

// remedyConsumer forgets a consumer that still runs only if the history gives events a reason to wait for it, and no refill helps.
func (w *world) remedyConsumer(c *consumer, shown advice, giveUp bool) {
	const forget = "retention forget"
	if shown.names(retentionrule.KeptNotFinal, "dlq list") {
		w.discard(c)
	}
	if (giveUp || !c.deployed) && shown.names(retentionrule.KeptSkipped, "inbox dismiss") {
		w.dismiss(c)
	} else if shown.names(retentionrule.KeptSkipped, "reconcile refill --skipped") && !w.leavesOut("refill-skips", c) {
		w.refill("refill-skips", c)
	}
	switch {
	case !c.deployed:
		if shown.names(retentionrule.KeptNotConsumed, forget) || shown.names(retentionrule.KeptNotCommitted, forget) {
			w.forget(c)
		}
	case w.oracle.mayHold(c.name) && shown.names(retentionrule.KeptNotConsumed, "reconcile refill"):
		if (w.leavesOut("refill", c) || w.refill("refill", c) == refused) && giveUp && shown.names(retentionrule.KeptNotConsumed, forget) {
			w.forget(c)
		}
	}
}
