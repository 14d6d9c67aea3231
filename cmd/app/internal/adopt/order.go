package adopt

import (
	"context"
	"slices"
	"strings"

	"github.com/millrace-go/millrace/config"
	"github.com/millrace-go/millrace/internal/database/postgres"
)

func (j *job) countShards(ctx context.Context) error {
	return postgres.QueryRow(ctx, j.db, j.sql("select count(shard) from {{schema}}.outbox_shard")).Scan(&j.shards)
}

// keepsPartitions reports whether events keep their order without a key. The relay of another broker can reorder keys after a failure.
func (j *job) keepsPartitions() bool { return j.shards == 1 && j.config.Broker != config.OtherBroker }

// noteShards warns that several shards lose the order of a partition, which Watermill keeps.
func (j *job) noteShards() {
	if j.shards > 1 {
		j.report.notef("The outbox has %d shards, so events with different keys or chosen ids have no order, even on one partition. "+
			`Watermill keeps that order. If your handlers need it, begin with a fresh schema, which has one shard.`, j.shards)
	}
}

// noteFixedKey warns of a key that new code can easily lack. Only the topic's own name is safe, because a pipeline's Publisher puts
// events without a key into the shard of that key.
func (j *job) noteFixedKey(keys, topics []string) {
	if j.keepsPartitions() || len(keys) == 0 || !strings.HasPrefix(keys[0], "fixed:") {
		return
	}
	const warning = "Your new code must set the key of --key %s too, or its events can overtake the imported ones."
	if len(topics) != 1 {
		j.report.notef(warning, keys[0])
	} else if keys[0] != "fixed:"+topics[0] {
		j.report.notef(warning+" If it uses the pipeline's Publisher without keys, import with --key fixed:%s instead.", keys[0], topics[0])
	}
}

// eachTopicKey is the --key that gives each plain table its own topic as a fixed key.
const eachTopicKey = "fixed:{topic}"

// rulesFor applies the flags to the plain table of a topic.
func (j *job) rulesFor(topic string) rules {
	r := rules{PlainTopic: topic, Keys: slices.Clone(j.rules.Keys), AllowKeyChange: j.rules.AllowKeyChange}
	if i := slices.Index(r.Keys, eachTopicKey); i >= 0 {
		r.Keys[i] = "fixed:" + topic
	}
	return r
}

// fixedKey returns the --key that keeps the whole order of a topic.
func (j *job) fixedKey(topic string) string {
	if j.plainTables {
		return eachTopicKey
	}
	return "fixed:" + topic
}
