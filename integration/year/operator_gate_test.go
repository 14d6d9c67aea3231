//go:build gate

package year_test

import (
	"bytes"
	"compress/gzip"
	"context"
	"encoding/json"
	"fmt"
	"io"
	"os"
	"os/exec"
	"path/filepath"
	"slices"
	"strings"
	"time"

	"github.com/millrace-go/millrace/admin"
	"github.com/millrace-go/millrace/inbox"
	"github.com/millrace-go/millrace/internal/admin/findings"
	"github.com/millrace-go/millrace/internal/reconciliation"
	"github.com/millrace-go/millrace/internal/status/topicinfo"
	"github.com/millrace-go/millrace/kafka"
	"github.com/millrace-go/millrace/ledger"
	"github.com/millrace-go/millrace/retention"
)

// The exit codes with which a command says that it did less than it was asked for.
const troubleFound, partlyDone, notFound, refused = 3, 4, 5, 6

// millrace runs a command line on a database. Words such as NAME=value are variables. Any other failure than a refusal fails the step.
func (w *world) millrace(home, format string, args ...any) (out string, code int) {
	line := fmt.Sprintf(format, args...)
	ctx, cancel := context.WithTimeout(w.t.Context(), patience)
	defer cancel()
	cmd := exec.CommandContext(ctx, w.command)
	cmd.Env = w.environment(home)
	for _, word := range strings.Fields(line) {
		if strings.HasPrefix(word, "MILLRACE_") {
			cmd.Env = append(cmd.Env, word)
		} else {
			cmd.Args = append(cmd.Args, word)
		}
	}
	var stderr bytes.Buffer
	cmd.Stderr = &stderr
	stdout, err := cmd.Output()
	code = cmd.ProcessState.ExitCode()
	w.log("    %s$ millrace %s: exit %d\n%s%s", home, line, code, stdout, &stderr)
	if !slices.Contains([]int{0, troubleFound, partlyDone, notFound, refused}, code) {
		fail(stepFailed, "millrace %s: %v: %s", line, err, &stderr)
	}
	return string(stdout), code
}

func (w *world) environment(home string) []string {
	all := []string{"MILLRACE_DATABASE_URL=" + w.address(home), "USER=operator"}
	if home == shop && w.onPostgres {
		return append(all, "MILLRACE_BROKER=postgres")
	}
	if home == shop {
		all = append(all, "MILLRACE_PEERS_"+strings.ToUpper(peer)+"_DATABASE_URL="+w.address(peer))
	}
	return append(all, "MILLRACE_KAFKA_BROKERS="+strings.Join(w.broker.ListenAddrs(), ","),
		fmt.Sprint("MILLRACE_RETENTION_ACCEPT_UNLIMITED_TOPICS=", w.broker.forever))
}

func (w *world) setPaused(c *consumer, paused bool) {
	if c.paused != paused {
		w.millrace(homeOf(c.name), "consumer %s %s --reason year", map[bool]string{true: "pause", false: "resume"}[paused], c.name)
		c.paused = paused
	}
}

func (w *world) forget(c *consumer) {
	w.millrace(homeOf(c.name), "retention forget %s --reason year", c.name)
	if homeOf(c.name) == peer {
		w.millrace(shop, "retention forget %s/%s --reason year", peer, c.name)
	}
	w.oracle.forgot(c.name)
}

func (w *world) retireTopic(topic string) {
	w.work(shift{})
	for _, name := range consumers {
		if c := w.consumers[name]; c.topic == topic {
			c.deployed = false
			w.forget(c)
		}
	}
	w.broker.remove(topic)
	w.oracle.disturbed[topic] = w.oracle.disturbed[topic] || !w.onPostgres
	for _, home := range homes {
		w.millrace(home, "retention forget-topic %s --override --reason year", topic)
	}
	w.oracle.gaveUp(func(e *fact) bool { return e.topic == topic })
}

func (w *world) erase(topic string) {
	customer := customers[len(w.oracle.events)%len(customers)]
	if topic == offers {
		w.eraseByID(customer)
	} else {
		w.millrace(shop, "erase --aggregate %s/%s --discard --reason year --yes", topic, customer)
	}
	w.oracle.gaveUp(func(e *fact) bool { return e.topic == topic && e.customer == customer })
}

func (w *world) refill(verb string, c *consumer) (code int) {
	line := map[string]string{"refill": "refill", "refill-skips": "refill --skipped", "refill-handled": "refill --handled", "rebuild": "rebuild"}[verb]
	if verb == "refill-handled" {
		line += " --until " + time.Now().Add(w.now).UTC().Format(time.RFC3339)
	}
	if homeOf(c.name) == peer {
		line += " --peer " + peer
	}
	if w.archive != "" && verb != "refill" {
		line += " --archive " + w.archive
	}
	_, code = w.millrace(shop, "reconcile %s --consumer %s --topic %s --reason year --yes", line, c.name, c.topic)
	return code
}

func (w *world) repair() {
	for _, topic := range topics {
		if !w.broker.has(topic) { // an operator would not send events to a retired topic
			w.explainIf(func(f finding) bool { return f.topic == topic })
		}
	}
	w.millrace(shop, "reconcile repair --override --rate 10000 --reason year --yes") // the oracle counts effects
	for _, topic := range topics {
		for _, r := range w.broker.read(w.t.Context(), topic, w.now) {
			w.oracle.resent(r.eventID)
		}
	}
}

func (w *world) purge(home string, override bool) {
	if override {
		w.millrace(home, "inbox purge --older-than 1m --override --reason year --yes")
		w.oracle.purged(home)
	} else {
		w.millrace(home, "inbox purge --older-than 15d --reason year --yes")
	}
}

func (w *world) ledger(home string) *ledger.Ledger {
	if w.onPostgres {
		return must(ledger.New(w.db[home].DB, ledger.Config{}, nil))
	}
	config := ledger.Config{Connection: kafka.Connection{Brokers: w.broker.ListenAddrs()}}
	if home == shop {
		config.Peers = []ledger.Peer{{Name: peer, DB: w.db[peer].DB}}
	}
	return must(ledger.New(w.db[home].DB, config, nil))
}

// inUse returns the databases that have something to reconcile and to clean.
func (w *world) inUse() []string {
	if w.consumers[books].topic == "" {
		return []string{shop}
	}
	return homes
}

func (w *world) reconcile(incremental bool) (open []finding) {
	warned := map[pair]bool{}
	for _, home := range w.inUse() {
		run := w.ledger(home).Run
		if incremental {
			run = w.ledger(home).RunIncremental
		}
		report := must(run(w.t.Context()))
		w.log("    %s: %v %v", home, report.States, openFindings(report))
		open = append(open, openFindings(report)...)
		for _, c := range report.NotCompared {
			for _, id := range c.EventIDs {
				warned[pair{c.Consumer, id}] = c.Consumer == loyalty
			}
		}
	}
	w.observe()
	w.oracle.reconciled(open, warned, w.doctorNamesSkips)
	return open
}

func openFindings(report ledger.Report) (open []finding) {
	for _, f := range report.Anomalies {
		if f.State == reconciliation.FindingOpen {
			open = append(open, finding{f.Kind, f.Subject, f.EventID, f.Consumer, f.Topic})
		}
	}
	return open
}

func (w *world) doctorNamesSkips(consumer string) bool {
	type diagnosis struct{ Status, Detail string }
	var report struct{ Checks []diagnosis }
	out, _ := w.millrace(homeOf(consumer), "doctor --json")
	check(json.Unmarshal([]byte(out), &report))
	return slices.ContainsFunc(report.Checks, func(c diagnosis) bool {
		return c.Status != "ok" && strings.Contains(c.Detail, consumer) && strings.Contains(c.Detail, secondType)
	})
}

func (w *world) explain() { w.explainIf(func(finding) bool { return true }) }

// explainIf explains findings of the newest runs.
func (w *world) explainIf(chosen func(finding) bool) {
	for _, home := range w.inUse() {
		client := must(admin.New(w.db[home].DB, admin.Config{}, nil))
		if len(must(findings.Runs(w.t.Context(), w.db[home].DB, "", 1))) == 0 {
			continue
		}
		for _, f := range openFindings(must(w.ledger(home).Report(w.t.Context(), ""))) {
			if chosen(f) {
				must(client.Explain(f.kind, f.subject).Apply(w.t.Context(), admin.Any, inbox.By{Actor: "operator", Reason: "year"}))
				w.oracle.explained(f)
			}
		}
	}
}

// upkeep makes a pass of each service's own cleaner, with the settings of a pipeline.
func (w *world) upkeep() {
	client := w.broker.client()
	defer client.Close()
	w.cleaning(w.ownSettings(), func() {
		for _, home := range w.inUse() {
			config := retention.Config{
				Yield: true, AcceptUnlimitedTopics: w.broker.forever,
				Committed: func(ctx context.Context, consumer, topic string) (map[int32]int64, error) {
					return topicinfo.NextOffsets(ctx, client, consumer, topic)
				},
				UnreadSince: func(ctx context.Context, topic string, committed map[int32]int64) (time.Time, error) {
					return topicinfo.UnreadSince(ctx, client, topic, committed)
				},
				Retained: func(ctx context.Context, topic string) (time.Duration, error) {
					return topicinfo.Retained(ctx, client, topic)
				},
			}
			if home == shop {
				config.Outbox, config.Archive, config.Peers = w.keep, w.archive, []string{peer}
			}
			if w.onPostgres {
				config = retention.Config{Yield: true, Outbox: w.keep, Archive: w.archive}
			}
			result, err := must(retention.NewCleaner(w.db[home].DB, config, nil)).Clean(w.t.Context())
			w.log("    %s: deleted %v, kept %v, error %v", home, result.Deleted, result.Kept, err)
			if err != nil && !strings.Contains(err.Error(), "forget-cleaner") { // it may yield to "clean-later"
				check(err)
			}
		}
	})
	w.cleanedAt = w.now
}

func (w *world) ownSettings() settings {
	if w.archive == "" {
		return settings{keep: w.keep}
	}
	return settings{w.keep, w.archived}
}

// cleanByHand runs "retention run" without settings, or with another age of events. For each unset setting, the command must keep the
// rows that the service's own cleaner keeps. Millrace remembers that cleaner for 35 days.
func (w *world) cleanByHand(verb string) {
	s, variable := settings{keep: defaultKeep}, ""
	if w.cleanedAt > 0 && w.now-w.cleanedAt < 34*day {
		s = w.ownSettings()
	}
	if age, set := map[string]time.Duration{"clean-sooner": 2 * day, "clean-later": 80 * day}[verb]; set {
		s.keep, variable = age, fmt.Sprint("MILLRACE_RETENTION_OUTBOX=", age)
	}
	w.cleaning(s, func() { w.millrace(shop, "%s retention run --yes", variable) })
}

func (w *world) cleaning(s settings, clean func()) {
	w.observe()
	before := w.oracle.outbox
	clean()
	w.observe()
	w.oracle.cleaned(before, s)
	w.checkPayloads()
}

func (w *world) archived(id string) bool {
	return slices.ContainsFunc(must(filepath.Glob(filepath.Join(w.archive, "*.gz"))), func(name string) bool {
		return bytes.Contains(must(io.ReadAll(must(gzip.NewReader(bytes.NewReader(must(os.ReadFile(name))))))), []byte(id))
	})
}
