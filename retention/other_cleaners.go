package retention

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"strings"
	"time"

	"github.com/millrace-go/millrace/internal/database/postgres"
)

const discardedBeforeSQL = `select exists (select from {{schema}}.outbox_parked where state = 'discarded' and updated_at < $1::timestamptz)`

var (
	// errYields ends the pass of a cleaner with Config.Yield.
	errYields = errors.New("nothing is deleted, because another cleaner may keep more")
	// errFound ends a probe, which only asks whether there is a row to delete.
	errFound = stopped{"a row could be deleted"}
)

// rowKind stands for the rows that share an age.
type rowKind struct {
	name    string // in messages
	field   string // of Config
	setting string // of the millrace command
	age     func(policy) int64
	cut     func(*cuts) **time.Time
}

var (
	eventRows = &rowKind{"events", "Outbox", "retention.outbox",
		func(p policy) int64 { return p.Outbox }, func(c *cuts) **time.Time { return &c.outbox }}
	inboxRows = &rowKind{"inbox rows", "Inbox", "inbox.dedup_window",
		func(p policy) int64 { return p.Inbox }, func(c *cuts) **time.Time { return &c.inbox }}
	discardedRows = &rowKind{"discarded events", "Parked", "retention.parked",
		func(p policy) int64 { return p.Parked }, func(c *cuts) **time.Time { return &c.parked }}

	rowKinds = []*rowKind{
		eventRows, inboxRows, discardedRows,
		{"entries about duplicates", "InboxDuplicates", "retention.inbox_duplicates",
			func(p policy) int64 { return p.InboxDuplicates }, func(c *cuts) **time.Time { return &c.duplicates }},
		{"audit entries", "Audit", "retention.audit",
			func(p policy) int64 { return p.Audit }, func(c *cuts) **time.Time { return &c.audit }},
		{"replays", "Replays", "retention.replays",
			func(p policy) int64 { return p.Replays }, func(c *cuts) **time.Time { return &c.replays }},
		{"outcomes of external calls", "ExternalEffects", "retention.external_effects",
			func(p policy) int64 { return p.ExternalEffects }, func(c *cuts) **time.Time { return &c.effects }},
		{"findings", "Findings", "retention.findings",
			func(p policy) int64 { return p.Findings }, func(c *cuts) **time.Time { return &c.findings }},
	}
)

// difference is one way in which another cleaner may keep rows that this one deletes.
type difference struct {
	cleaner string
	how     string
	rows    *rowKind
	age     time.Duration // the other cleaner's, if the ages differ
	unset   bool          // it comes from a setting that the user has not chosen
	remedy  string        // how to choose that setting
}

// keepsMore lists the ways in which a cleaner may keep rows that one with the policy mine deletes. chosen is mine without its
// defaults.
func (r recorded) keepsMore(mine, chosen policy) (all []difference) {
	for _, rows := range rowKinds {
		if theirs, ours := duration(rows.age(r.policy)), duration(rows.age(mine)); theirs > ours {
			how := fmt.Sprintf("has the age %s for %s, not %s", shown(theirs), rows.field, shown(ours))
			all = append(all, difference{r.name, how, rows, theirs, rows.age(chosen) == 0, "Set " + rows.setting})
		}
	}
	add := func(differs bool, rows *rowKind, how string, unset bool, remedy string) {
		if differs {
			all = append(all, difference{r.name, how, rows, 0, unset, remedy})
		}
	}
	add(r.Archive != "" && r.Archive != mine.Archive, eventRows, fmt.Sprintf("archives events in %q", r.Archive), mine.Archive == "", "Set retention.archive")
	add(r.Referenced && !mine.Referenced, eventRows, "has a Referenced hook", true, "Let that cleaner delete them")
	add(!r.OtherBroker && mine.OtherBroker, eventRows, "waits for reconciliations", false, "")
	add(r.Committed && !mine.Committed, inboxRows, "checks committed offsets", !mine.OtherBroker, "Set kafka.brokers")
	add(r.Retained && (!mine.Retained || mine.Unlimited && !r.Unlimited), inboxRows, "checks how long topics keep their records",
		!mine.Retained && !mine.OtherBroker, "Set kafka.brokers")
	return all
}

// differences compares the pass with the recorded cleaners. With Config.Yield, it returns errYields for any difference.
func (p *pass) differences(ctx context.Context) (all []difference, err error) {
	yields := p.config.Yield && !p.dry
	if !yields && !p.config.YieldUnset {
		return nil, nil
	}
	others, err := p.cleaners(ctx)
	if err != nil {
		return nil, err
	}
	for _, other := range others {
		other.policy = p.log.applicable(other.policy)
		all = append(all, other.keepsMore(p.policy, p.chosen)...)
	}
	if yields && len(all) > 0 {
		return nil, fmt.Errorf(`%w: %s %s. Use the same settings, or turn upkeep off. If that cleaner is retired, run "millrace retention forget-cleaner %[2]s --reason R"`,
			errYields, all[0].cleaner, all[0].how)
	}
	return all, nil
}

// respectOthers runs before the parts delete anything. It drops the cuts of the rows that are left to another cleaner, so those
// stay as if their age were Forever.
func (p *pass) respectOthers(ctx context.Context, parts []part) error {
	all, err := p.differences(ctx)
	if err != nil {
		return err
	}
	planned := p.cuts
	for _, rows := range rowKinds {
		binding := slices.DeleteFunc(slices.Clone(all), func(d difference) bool { return d.rows != rows || !p.binds(d) })
		if len(binding) == 0 {
			continue
		}
		p.cuts.leave(binding, p.result.AsOf)
		found, err := p.probe(ctx, planned, rows, parts)
		if err != nil {
			return err
		}
		if found {
			p.result.Left = append(p.result.Left, leftBecause(binding)...)
		}
	}
	for _, d := range all {
		if *d.rows.cut(&p.cuts) != nil {
			p.result.Overruled = append(p.result.Overruled, fmt.Sprintf("Cleaner %s %s, but your settings delete %s all the same.", d.cleaner, d.how, d.rows.name))
		}
	}
	return nil
}

// stillRespects stops the pass if a cleaner that keeps more was recorded since respectOthers.
func (p *pass) stillRespects(ctx context.Context) error {
	all, err := p.differences(ctx)
	if i := slices.IndexFunc(all, p.binds); i >= 0 {
		return stopped{fmt.Sprintf("cleaner %s has appeared, which %s", all[i].cleaner, all[i].how)}
	}
	return err
}

// binds reports whether a difference forbids deleting rows that the pass is set to delete.
func (p *pass) binds(d difference) bool {
	return d.unset && !p.overrides && *d.rows.cut(&p.cuts) != nil
}

// leave drops the cut of the rows that the differences are about.
func (c *cuts) leave(binding []difference, asOf time.Time) {
	for _, d := range binding {
		*d.rows.cut(c) = nil
		// The other cleaner keeps an event with a recent duplicate, so that its inbox rows stay for the longer window.
		if window := asOf.Add(-d.age); d.rows == inboxRows && d.age != Forever && window.Before(c.resent) {
			c.resent = window
		}
	}
}

// probe reports whether the parts would delete any row of one kind. It counts as a dry run does, but stops at the first such row.
func (p *pass) probe(ctx context.Context, planned cuts, rows *rowKind, parts []part) (found bool, err error) {
	if rows == discardedRows { // no part deletes these without other events
		err := postgres.QueryRow(ctx, p.db, p.query(discardedBeforeSQL), planned.parked).Scan(&found)
		return found, err
	}
	probe := &pass{Cleaner: p.Cleaner, policy: p.policy, log: p.log, dry: true, probing: true, cuts: cuts{resent: planned.resent, parked: planned.parked}, result: newResult()}
	probe.result.AsOf = p.result.AsOf
	*rows.cut(&probe.cuts) = *rows.cut(&planned)
	// A probe that fails cannot rule such a row out. Its error is about rows that stay anyway, so it must not end the pass.
	failed := probe.runParts(ctx, parts) != nil
	return failed || probe.result.Rows() > 0, ctx.Err()
}

// leftBecause has a sentence for each cleaner among the differences, which are about the same rows.
func leftBecause(binding []difference) (sentences []string) {
	for len(binding) > 0 {
		first := binding[0]
		var hows, remedies []string
		for ; len(binding) > 0 && binding[0].cleaner == first.cleaner; binding = binding[1:] {
			hows, remedies = append(hows, binding[0].how), append(remedies, binding[0].remedy)
		}
		sentences = append(sentences, fmt.Sprintf(`Old %s stay, because cleaner %s %s. %s. Or, if that cleaner is retired, run "millrace retention forget-cleaner %[2]s --reason R".`,
			first.rows.name, first.cleaner, strings.Join(hows, ", and "), strings.Join(slices.Compact(remedies), ". ")))
	}
	return sentences
}
