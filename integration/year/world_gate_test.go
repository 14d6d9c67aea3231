//go:build gate

package year_test

import (
	"os"
	"path/filepath"
	"slices"
	"strconv"
	"strings"
	"time"

	"github.com/millrace-go/millrace/internal/tools/testkit"
	"github.com/millrace-go/millrace/retention"
)

const (
	shop, peer                   = "shop", "accounts" // the databases
	mail, billing, search, books = "mail", "billing", "search", "books"
	shipping, loyalty            = "shipping", "loyalty"
	firstType, secondType        = "placed", "refunded"

	topicAge = 7 * day
	// betweenSteps is long enough for the processes of the last step to count as dead.
	betweenSteps = 5 * time.Minute
)

var (
	homes       = []string{shop, peer}
	consumers   = []string{mail, billing, search, books, shipping, loyalty, prices}
	keyedTopics = []string{"orders", "payments"}
	topics      = append(slices.Clone(keyedTopics), offers)
	customers   = []string{"ann", "bob", "eve", "ida", "max"}
)

func homeOf(consumer string) string {
	if consumer == books {
		return peer
	}
	return shop
}

func consumersOf(home string) []string {
	return slices.DeleteFunc(slices.Clone(consumers), func(consumer string) bool { return homeOf(consumer) != home })
}

// world is the installation that one history is played on.
type world struct {
	*site
	log    func(format string, args ...any)
	oracle *oracle
	broker *broker
	db     map[string]*database

	onPostgres bool // PostgreSQL is the shop's broker, so the peer gets no events

	now       time.Duration // since the year began
	consumers map[string]*consumer
	keep      time.Duration // the shop's age of events; with any other than the default, it archives them too
	archive   string
	cleanedAt time.Duration     // the last pass of the shop's own cleaner; 0 = never
	restores  map[string]func() // to each database's backup
}

const defaultKeep = 14 * day

func (s *site) newWorld(blank string, log func(string, ...any)) *world {
	dir := must(os.MkdirTemp(s.dir, "year"))
	w := &world{
		site: s, log: log, oracle: newOracle(), broker: &broker{dir: filepath.Join(dir, "broker"), records: map[string][]record{}},
		db: map[string]*database{}, consumers: map[string]*consumer{}, keep: defaultKeep, restores: map[string]func(){},
	}
	for _, name := range consumers {
		w.consumers[name] = &consumer{name: name, routes: true}
	}
	for _, home := range homes {
		s.copyDatabase(blank, home)
		w.db[home] = &database{s.open(home), home}
	}
	w.broker.start()
	return w
}

func (w *world) close() {
	w.log("%d calls, of which %d were repeats", w.oracle.provider.calls, w.oracle.provider.repeats())
	w.broker.Close()
	for _, db := range w.db {
		db.Close()
	}
}

// take takes one step of a history.
func (w *world) take(step string) {
	began := time.Now()
	w.log("day %d: %s", w.now/day, step)
	w.pass(betweenSteps)
	if w.onPostgres && !appliesOnPostgres(step) {
		return
	}
	words := append(strings.Fields(step), "", "")
	verb, name := words[0], words[1]
	n, _ := strconv.Atoi(words[2])
	if c := w.consumers[name]; c != nil {
		w.changeConsumer(verb, c, words[2], n)
	} else if slices.Contains(topics, name) {
		w.changeTopic(verb, name, n)
	} else {
		w.changeInstallation(verb, name)
	}
	w.observe()
	w.checkPayloads()
	w.log("    %s", time.Since(began).Round(time.Millisecond))
}

func (w *world) changeConsumer(verb string, c *consumer, topic string, n int) {
	if c.topic == "" && verb != "add" && verb != "pause" && verb != "resume" || w.leavesOut(verb, c) {
		return
	}
	switch verb {
	case "add":
		if c.topic == "" {
			c.topic = topic
		}
		c.deployed = true
		w.work(shift{})
	case "route", "rollback":
		c.routes = verb == "route"
		w.work(shift{})
	case "canary", "outage", "new-format":
		w.deploy(verb, c, n)
	case "faulty":
		w.deployFaulty(c, n)
	case "stuck":
		w.getStuck(c, n)
	case "triage":
		w.triage()
	case "replay":
		w.replay(c)
	case "discard":
		w.discard(c)
	case "dismiss":
		w.dismiss(c)
	case "pause", "resume":
		w.setPaused(c, verb == "pause")
	case "remove":
		c.deployed = false
	case "retire":
		c.deployed = false
		w.forget(c)
	case "lose-group":
		w.broker.deleteGroup(w.t.Context(), c.name)
	case "rewind", "skip-ahead":
		w.broker.create(c.topic)
		w.broker.reset(w.t.Context(), c.name, c.topic, verb == "skip-ahead")
		if verb == "skip-ahead" {
			w.oracle.waive(c.name)
			w.oracle.passedOver(c.name, w.passedBy(c.name))
		}
	case "refill", "refill-skips", "rebuild":
		w.refill(verb, c)
	case "refill-handled":
		w.refill(verb, c)
		w.observe()
		w.oracle.refilledHandled(c.name)
	default:
		fail(stepFailed, "no such step")
	}
}

func (w *world) changeTopic(verb, topic string, n int) {
	switch verb {
	case "write":
		w.work(shift{topic: topic, events: n})
	case "send":
		w.work(shift{topic: topic, events: n, relayOnly: true})
	case "queue":
		w.write(topic, n, 1)
	case "expire":
		w.broker.expire(topic, w.now)
	case "truncate", "truncate-read":
		w.work(shift{relayOnly: true}) // other topics must lose nothing
		for _, topic := range topics {
			w.broker.create(topic)
		}
		// Only stored offsets show that a commit lies beyond the lost records.
		w.broker.loseWhatComes(w.t.Context(), func() { w.work(shift{topic: topic, events: n, relayOnly: verb == "truncate", absent: loyalty}) })
		w.oracle.disturbed[topic] = true
	case "recreate":
		w.broker.remove(topic)
		w.broker.create(topic)
		w.oracle.disturbed[topic] = true
	case "mirror", "renumber":
		w.broker.replace(w.t.Context(), topic, verb == "mirror")
		w.oracle.disturbed[topic] = true
	case "retire-topic":
		w.retireTopic(topic)
	case "erase":
		w.erase(topic)
	default:
		fail(stepFailed, "no such step")
	}
}

func (w *world) changeInstallation(verb, word string) {
	days, _ := strconv.Atoi(word)
	switch verb {
	case oneShard: // it has chosen the blank database
	case "postgres":
		w.beginOnPostgres()
	case "try-switch":
		w.trySwitch()
	case "switch":
		w.switchToKafka()
	case "keep":
		if w.keep = time.Duration(days) * day; word == "forever" {
			w.keep = retention.Forever
		}
		if w.keep != defaultKeep {
			w.archive = filepath.Join(filepath.Dir(w.broker.dir), "archive")
			check(os.MkdirAll(w.archive, 0o700))
		}
	case "topics":
		w.broker.forever = word == "forever"
	case "ids":
		w.broker.whileDown(w.t.Context(), func() { w.broker.withoutIDs = word == "off" })
	case "days":
		w.pass(time.Duration(days) * day)
	case "work":
		w.work(shift{})
	case "restart":
		w.reconnect(func() { w.server = testkit.RestartPostgres(w.t, w.server) })
	case "backup":
		w.backUp(word)
	case "restore":
		if restore := w.restores[word]; restore != nil {
			restore()
		}
	case "reconcile":
		w.reconcile(false)
	case "upkeep":
		w.reconcile(true)
		w.upkeep()
	case "clean", "clean-sooner", "clean-later":
		w.cleanByHand(verb)
	case "purge", "purge-override":
		w.purge(word, verb == "purge-override")
	case "repair":
		w.repair()
	case "explain":
		w.explain()
	default:
		fail(stepFailed, "no such step")
	}
}

// pass lets time pass, for Millrace and for the topics' retention.
func (w *world) pass(d time.Duration) {
	w.now += d
	for _, db := range w.db {
		db.setClock(w.now)
	}
	for _, topic := range topics {
		if !w.broker.forever {
			w.broker.expire(topic, w.now-topicAge)
		}
	}
}

// reconnect closes all connections for the time of a change.
func (w *world) reconnect(change func()) {
	for _, db := range w.db {
		check(db.Close())
	}
	change()
	for home, db := range w.db {
		db.DB = w.open(home)
	}
}

func (w *world) backUp(home string) {
	w.reconnect(func() { w.copyDatabase(home, home+"_backup") })
	restored, cleanedAt, onPostgres, paused := w.oracle.backUp(home), w.cleanedAt, w.onPostgres, map[string]bool{}
	for _, name := range consumersOf(home) {
		paused[name] = w.consumers[name].paused
	}
	commits := w.broker.commits()[loyalty]
	w.restores[home] = func() {
		w.reconnect(func() { w.copyDatabase(home+"_backup", home) })
		w.take("restart")
		restored()
		for name, was := range paused {
			w.consumers[name].paused = was
		}
		if home == shop {
			w.cleanedAt = cleanedAt
			w.moveGroupBack(w.t.Context(), commits)
		}
		if onPostgres && !w.onPostgres {
			w.switchAgain()
		}
	}
}

// observe shows the oracle what is there now.
func (w *world) observe() {
	s := sight{
		now: w.now, effects: w.count("effect"), outbox: map[string]bool{}, inTopic: map[string]bool{},
		dead: w.count("millrace.inbox where state = 'dead' and payload is not null"), waiting: w.count("millrace.inbox where state in ('parked', 'blocked')"),
	}
	for _, id := range w.db[shop].column("select event_id from millrace.outbox") {
		s.outbox[id] = true
	}
	for _, records := range w.broker.records {
		for _, r := range records {
			s.inTopic[r.eventID] = true
		}
	}
	for _, id := range w.sentToLog() {
		s.inTopic[id] = true
	}
	w.oracle.saw(s)
}

// count counts rows of both databases by consumer and event.
func (w *world) count(rows string) map[pair]int {
	counts := map[pair]int{}
	for _, db := range w.db {
		for _, row := range db.column("select consumer || ' ' || event_id from " + rows) {
			consumer, id, _ := strings.Cut(row, " ")
			counts[pair{consumer, id}]++
		}
	}
	return counts
}
