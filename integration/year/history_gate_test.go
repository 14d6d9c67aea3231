//go:build gate

package year_test

import (
	"math/rand/v2"
	"slices"
	"strconv"
	"strings"
)

// history is a list of steps, such as "write orders 4". Every list is valid: a step that does not apply does nothing.
type history []string

func parse(text string) history {
	var h history
	for step := range strings.SplitSeq(text, ";") {
		h = append(h, strings.TrimSpace(step))
	}
	return h
}

func (h history) String() string { return strings.Join(h, "; ") }

// episodes are what a year is made of. C stands for a consumer, T for its topic, D for its database and N for a number of events.
// "a|b" is a choice, and "~" is a place for another episode, or for none.
var episodes = []string{
	"write T N; days 1|3|9; upkeep",
	"write T N; days 16|30|70; upkeep; upkeep",
	"queue T N; days 1|20; upkeep; ~; work",
	"send T N; ~; days 2|9|16; upkeep; work; reconcile; refill C",

	"rollback C; canary C N; ~; route|rollback C; upkeep",
	"rollback C; write T N; ~; route C; reconcile; refill-skips C",
	"rollback C; write T N; upkeep; route C; ~; days 16|70; upkeep; upkeep; refill-skips|dismiss C",
	"rollback C; outage C N; ~; route|rollback C; upkeep",
	"new-format C N; ~; work; upkeep",
	"faulty C N; rollback C; replay C; ~; days 1|16; upkeep; route C; replay|discard C",
	"write T N; days 1|9; add C T; days 16; upkeep",
	"pause C; add C T; write T N; ~; days 3|16|70; upkeep; resume C",
	"remove C; write T N; days 3|16; upkeep; ~; add C T",
	"retire C; write T N; ~; days 16; upkeep",
	"write T N; upkeep; retire-topic T; ~; upkeep",

	"send|write T N; expire T; ~; work; upkeep",
	"truncate|truncate-read T N; reconcile|work; ~; write T N; days 1|9|16; upkeep; repair|explain|work",
	"truncate-read T N; reconcile; write T 8; days 13|14; repair; days 0|2; upkeep; work",
	"truncate-read T N; reconcile; write T 8; days 9|13; pause C; repair; ~; days 2|6; upkeep; resume C; work",
	"send|write T N; recreate T; write T N; upkeep; ~; days 9|16; upkeep; repair|explain|work",
	"write T N; mirror|renumber T; ~; write T N; upkeep",
	"write T N; backup D; write T N; mirror|renumber T; restore D; write T N; upkeep",
	"ids on|off; write T N; upkeep",
	"send|write T N; lose-group|rewind|skip-ahead C; ~; work; upkeep",

	"restart; ~; upkeep",
	"backup D; write T N; ~; restore D; work; upkeep",

	"write T N; days 16|70; reconcile; clean|clean-sooner|clean-later",
	"write T N; days 2|16; upkeep; purge|purge-override D; ~",
	"write T N; days 16|70; upkeep; upkeep; refill|rebuild C; work",
	"write T N; days 0|2|16; ~; refill-handled C; ~; work; upkeep",
	"queue|send|write T N; erase T; ~",
	"reconcile; repair|explain",
}

// atLeastOnceEpisodes are half of the episodes of prices.
var atLeastOnceEpisodes = []string{
	"add C T; faulty C N; ~; days 16|70; upkeep; upkeep; ~; triage C",
	"add C T; faulty C 8; days 0|16; upkeep; ~; erase T; triage C",
	"add C T; backup D; faulty|stuck C N; ~; restore D; faulty C N; upkeep",
	"add C T; faulty C N; refill-handled C; send T N; ~; work; upkeep",
	"add C T; stuck C N; ~; days 1|16; upkeep; replay|discard C",
}

// oneShard is a step that counts from the start of its history.
const oneShard = "one-shard"

// yearSteps is the least length of a history.
const yearSteps = 45

// dice makes the history of a seed. It knows nothing of what the steps do, so a seed always gives the same history.
type dice struct {
	*rand.Rand
	topicOf map[string]string
}

func generate(seed uint64) history {
	return dice{rand.New(rand.NewPCG(seed, 0)), map[string]string{}}.year()
}

// generateOnPostgres makes a history that begins with PostgreSQL as the broker. Three of four switch to Kafka, at any step of an episode.
func generateOnPostgres(seed uint64) history {
	d := dice{rand.New(rand.NewPCG(seed, 1)), map[string]string{}}
	h := slices.Concat(history{"postgres"}, d.year())
	if seed%4 == 0 {
		return h
	}
	at := yearSteps/4 + d.IntN(yearSteps/2)
	onKafka := history{"switch", "add books " + d.topicOf[books], "add loyalty " + d.topicOf[loyalty]}
	return slices.Concat(h[:at], history{"try-switch"}, h[at:at+2], onKafka, h[at+2:])
}

func (d dice) year() history {
	h := history{"keep " + d.pick("14", "14", "60", "forever"), "topics " + d.pick("7", "7", "forever"), "ids " + d.pick("on", "on", "off")}
	if d.IntN(2) == 0 {
		h = append(h, oneShard)
	}
	for _, consumer := range consumers {
		if d.topicOf[consumer] = d.pick(keyedTopics...); consumer == prices {
			d.topicOf[consumer] = offers
		}
		if d.IntN(3) > 0 {
			h = append(h, "add "+consumer+" "+d.topicOf[consumer])
		}
	}
	for len(h) < yearSteps {
		h = append(h, d.episode(d.pick(consumers...))...)
	}
	return h
}

func (d dice) pick(words ...string) string { return words[d.IntN(len(words))] }

// episode fills in an episode. One that it encloses is about the same consumer, because faults need steps that meet.
func (d dice) episode(consumer string) (h history) {
	choice := episodes
	if consumer == prices && d.IntN(2) == 0 {
		choice = atLeastOnceEpisodes
	}
	for _, step := range parse(d.pick(choice...)) {
		if step == "~" {
			if d.IntN(2) == 0 {
				h = append(h, d.episode(consumer)...)
			}
			continue
		}
		names := strings.NewReplacer("C", consumer, "T", d.topicOf[consumer], "D", homeOf(consumer), "N", strconv.Itoa(2+d.IntN(7)))
		words := strings.Fields(names.Replace(step))
		for i, word := range words {
			words[i] = d.pick(strings.Split(word, "|")...)
		}
		h = append(h, strings.Join(words, " "))
	}
	return h
}

// shorten leaves out ever smaller parts of a history, for as long as the rest still fails.
func shorten(h history, fails func(history) bool) history {
	for size := (len(h) + 1) / 2; size > 0; size /= 2 {
		for end := len(h); end > 0; end -= size {
			if rest := slices.Concat(h[:max(0, end-size)], h[end:]); fails(rest) {
				h = rest
			}
		}
	}
	return h
}
