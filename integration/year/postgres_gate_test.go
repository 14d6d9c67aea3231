//go:build gate

package year_test

import (
	"slices"
	"strings"
)

// needKafka lists the steps that do nothing while PostgreSQL is the broker. The consumers that need Kafka take no step then.
var needKafka = []string{"lose-group", "rewind", "skip-ahead", "expire", "truncate", "truncate-read", "recreate", "mirror", "renumber", "repair"}

func needsKafka(consumer string) bool { return consumer == books || consumer == loyalty }

func appliesOnPostgres(step string) bool {
	words := strings.Fields(step)
	return !slices.Contains(needKafka, words[0]) && !slices.ContainsFunc(words, needsKafka) && !slices.Contains(words, peer)
}

// beginOnPostgres makes PostgreSQL the shop's broker. Only a history's first step can.
func (w *world) beginOnPostgres() {
	if w.now == betweenSteps {
		w.onPostgres = true
		w.work(shift{})
	}
}

// sentToLog returns the events that a consumer must get from PostgreSQL. It trusts the receipts, so a gap in the log is a loss.
func (w *world) sentToLog() []string {
	if !w.onPostgres {
		return nil
	}
	return w.db[shop].column("select event_id from millrace.outbox_status where state = 'sent' and topic = any($1)", topics)
}

// trySwitch creates the topics and runs the command, whatever the consumers have read. It returns what the command says.
func (w *world) trySwitch() string {
	if !w.onPostgres {
		return ""
	}
	for _, topic := range topics {
		w.broker.create(topic)
		w.broker.create(topic + ".dlq")
	}
	w.broker.create(poisonTopic)
	out, code := w.millrace(shop, "broker switch kafka --kafka-brokers %s --reason year --json", w.broker.ListenAddrs()[0])
	w.onPostgres = code != 0
	return out
}

// switchToKafka removes each obstacle as the command advises. The switch must then succeed.
func (w *world) switchToKafka() {
	for round := 1; ; round++ {
		shown := w.trySwitch()
		if !w.onPostgres {
			return
		}
		if round == rounds {
			fail(stepFailed, "the switch is refused although its advice was followed: %s", shown)
		}
		for _, name := range consumersOf(shop) {
			if c := w.consumers[name]; strings.Contains(shown, "millrace consumer resume "+name) {
				w.setPaused(c, false)
			} else if !c.deployed && strings.Contains(shown, "millrace retention forget "+name) {
				w.forget(c)
			}
		}
		w.work(shift{})
	}
}

// switchAgain follows the restore of a backup from before the switch.
func (w *world) switchAgain() {
	w.onPostgres = true
	w.switchToKafka()
	w.oracle.switchedAgain()
}
