package health

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"slices"
	"strconv"
	"strings"
	"time"

	"github.com/twmb/franz-go/pkg/kadm"
	"github.com/twmb/franz-go/pkg/kerr"

	"github.com/millrace-go/millrace/internal/admin/reading"
	"github.com/millrace-go/millrace/internal/database/postgres"
	"github.com/millrace-go/millrace/internal/retentionrule"
	"github.com/millrace-go/millrace/internal/status/topicinfo"
	"github.com/millrace-go/millrace/internal/transport/ask"
	"github.com/millrace-go/millrace/retention"
)

// maxTopics bounds how many topics are checked.
const maxTopics = 100

const topicsReadSQL = `select distinct topic from {{schema}}.inbox_topic order by topic`

// topic is what the broker has told about a topic that exists.
type topic struct {
	partitions kadm.PartitionDetails
	settings   map[string]string
}

// topics runs the checks of each topic.
func (e *examination) topics(ctx context.Context) (found []Result) {
	skip := func(format string, args ...any) []Result { return append(found, skipped(format, args...).as("topic")) }
	if e.Alone { // the log takes any topic
		return nil
	}
	if obstacle := e.obstacle(cluster); obstacle != "" {
		return skip("%s", obstacle)
	}
	names, err := e.topicNames(ctx, e.file("topics"))
	if err != nil {
		found = skip("cannot list the topics of the outbox: %s", e.reason(ctx, err))
	}
	switch {
	case len(names) > maxTopics:
		found, names = skip("%d of %d topics were checked: name others with --topic", maxTopics, len(names)), names[:maxTopics]
	case len(names) == 0 && err == nil:
		return skip("no event names a topic yet: name one with --topic")
	case len(names) == 0:
		return found
	}
	listed, err := e.admin.ListTopics(ctx, names...)
	if err != nil {
		return skip("%s", e.reason(ctx, err))
	}
	configs, untold := e.admin.DescribeTopicConfigs(ctx, names...)
	untold = e.explained(ctx, untold)
	var all kadm.TopicDetails
	if slices.ContainsFunc(names, func(name string) bool { return isMissing(listed[name]) }) {
		if all, err = e.admin.ListTopics(ctx); err != nil {
			found = skip("cannot list all topics: %s", e.reason(ctx, err))
		}
	}
	for _, name := range names {
		found = append(found, topicExists(name, listed[name], all, e.config.Publisher.AllowAutoTopicCreation).as("topic.exists:"+name))
		settings, err := topicSettings(name, configs, untold)
		for _, c := range []struct {
			name       string
			ofSettings bool
			judge      func(topic) Result
		}{
			{"topic.replication", false, topic.checkReplication},
			{"topic.min_insync_replicas", true, topic.checkMinInSync},
			{"topic.max_message_bytes", true, e.checkMaxBytes},
			{"topic.cleanup_policy", true, topic.checkCleanup},
			{"topic.timestamp_type", true, topic.checkTimestamps},
			{"topic.durability", true, topic.checkDurability},
		} {
			r := c.judge(topic{listed[name].Partitions, settings})
			if isMissing(listed[name]) || listed[name].Err != nil {
				r = skipped("the topic is missing or unreadable")
			} else if c.ofSettings && err != nil {
				r = skipped("the broker does not report the topic's settings: %s", err)
			}
			found = append(found, r.as(c.name+":"+name))
		}
	}
	return found
}

// topicNames returns the configured topics, followed by those that the statements list. After an error, some may be left out.
func (e *examination) topicNames(ctx context.Context, statements ...string) (names []string, err error) {
	names = slices.Clone(e.config.Topics)
	if e.DB == nil {
		return names, errNoDatabase
	}
	for _, statement := range statements {
		more, failure := postgres.Collect(ctx, e.DB, reading.Column[string], e.sql(statement))
		names, err = append(names, slices.DeleteFunc(more, func(name string) bool { return slices.Contains(names, name) })...), cmp.Or(err, failure)
	}
	return names, err
}

func isMissing(detail kadm.TopicDetail) bool {
	return errors.Is(detail.Err, kerr.UnknownTopicOrPartition) || detail.Err == nil && len(detail.Partitions) == 0
}

// colliding returns the topic because of which Kafka refuses to create name, or "". Kafka takes a dot and an underscore as equal there.
func colliding(name string, all kadm.TopicDetails) string {
	for other := range all {
		if other != name && strings.ReplaceAll(other, ".", "_") == strings.ReplaceAll(name, ".", "_") {
			return other
		}
	}
	return ""
}

func topicExists(name string, detail kadm.TopicDetail, all kadm.TopicDetails, create bool) Result {
	switch {
	case isMissing(detail):
		if other := colliding(name, all); other != "" {
			return failed("the topic is missing, and Kafka cannot create it beside %s, because a dot collides with an underscore. "+
				"Publish to another topic; for dead letters, set DeadLetterTopic. To send the waiting events there, see \"millrace outbox edit --help\"", other)
		}
		if create {
			return warning("the topic is missing; \"millrace run\" would let the broker create it with the cluster's defaults, see broker.auto_create_topics")
		}
		return failed("the topic is missing, so its events wait: create it. If it was deleted, first stop the relays, and repair it before you start them. " +
			"To send the events elsewhere, see \"millrace outbox edit --help\"")
	case errors.Is(detail.Err, kerr.TopicAuthorizationFailed):
		return failed("this user may not describe the topic (%s): allow Describe and Write", kerr.TopicAuthorizationFailed.Message)
	case detail.Err != nil:
		return skipped("the broker says: %s", detail.Err)
	}
	for _, p := range detail.Partitions.Sorted() {
		if p.Leader < 0 || errors.Is(p.Err, kerr.LeaderNotAvailable) {
			return failed("partition %d of %d has no leader (%s), so its events wait: bring its brokers back",
				p.Partition, len(detail.Partitions), kerr.LeaderNotAvailable.Message)
		}
	}
	return ok("partitions: %d; changing that moves keys", len(detail.Partitions))
}

func (t topic) checkReplication() Result {
	replicas := t.partitions.NumReplicas()
	if replicas == 1 {
		return warning("1: losing one broker loses records. Use 3 replicas")
	}
	return ok("%d", replicas)
}

func (t topic) checkMinInSync() Result {
	replicas := t.partitions.NumReplicas()
	least, err := strconv.Atoi(t.settings["min.insync.replicas"])
	shortage := ask.ReplicaShortage(t.partitions.Sorted(), least)
	switch {
	case err != nil:
		return skipped("the broker does not report min.insync.replicas")
	case shortage != nil:
		return failed("records are refused with %s, because %s", kerr.NotEnoughReplicas.Message, shortage)
	case least > replicas:
		return failed("%d, with only %d replicas: every record is refused with %s, unless the broker ignores the setting; lower it or add replicas",
			least, replicas, kerr.NotEnoughReplicas.Message)
	case replicas >= 3 && least < 2:
		return warning("%d of %d: one broker alone may acknowledge an event; set min.insync.replicas=2", least, replicas)
	case replicas == 2 && least < 2:
		return warning("%d of 2: one broker alone may acknowledge an event; use 3 replicas and min.insync.replicas=2", least)
	case replicas > 1 && least == replicas:
		return warning("%d of %d: one unavailable broker stops all sending; set it one lower, or add a replica", least, replicas)
	}
	return ok("%d of %d", least, replicas)
}

func (e *examination) checkMaxBytes(t topic) Result {
	sent := e.config.Publisher.MaxMessageBytes
	taken, err := strconv.Atoi(t.settings["max.message.bytes"])
	switch {
	case err != nil:
		return skipped("the broker does not report max.message.bytes")
	case sent > taken && e.debezium:
		return failed("the topic takes %d, and later events overtake one that it refuses: set the connector's producer.override.max.request.size and MILLRACE_KAFKA_MAX_MESSAGE_BYTES to %[1]d, or raise max.message.bytes of the topic and of any dead-letter topic", taken)
	case sent > taken:
		return failed("the topic takes %d and \"millrace run\" would send up to %d: batches are refused and split; set MILLRACE_KAFKA_MAX_MESSAGE_BYTES to %d, or raise max.message.bytes of the topic and of any dead-letter topic", taken, sent, taken)
	case sent < taken:
		return ok(`the topic takes %d; "millrace run" with these settings sends %d at most, and quarantines a larger event`, taken, sent)
	}
	return ok(`%d, which is also the limit that "millrace run" would use`, taken)
}

func (t topic) checkCleanup() Result {
	policy, told := t.settings["cleanup.policy"]
	switch {
	case !told:
		return skipped("the broker does not report cleanup.policy")
	case policy == "":
		return ok("empty: records are kept forever, see retention.window")
	case policy == "delete":
		return ok("delete")
	}
	return warning("%s: Kafka keeps only the last event of each key, treats an event without a payload as a tombstone, and refuses events without a key. Set delete, unless the topic is meant as a table", policy)
}

func (t topic) checkTimestamps() Result {
	kind := t.settings["message.timestamp.type"]
	switch kind {
	case "":
		return skipped("the broker does not report message.timestamp.type")
	case "LogAppendTime":
		return ok("LogAppendTime: records carry the broker's time, also those that were sent before")
	}
	return ok("%s: records carry the producer's time", kind)
}

// checkDurability names each setting under which the brokers may drop an acknowledged record before its time.
func (t topic) checkDurability() Result {
	var risks []string
	unclean, told := t.settings["unclean.leader.election.enable"]
	if strings.EqualFold(unclean, "true") {
		risks = append(risks, "unclean.leader.election.enable=true lets a replica that lacks acknowledged events become the leader: set it to false")
	}
	if strings.EqualFold(t.settings["write.caching"], "true") {
		risks = append(risks, "write.caching=true lets Redpanda acknowledge events that are not on disk: set it to false")
	}
	if size, err := strconv.ParseInt(t.settings["retention.bytes"], 10, 64); err == nil && size >= 0 && strings.Contains(t.settings["cleanup.policy"], "delete") {
		risks = append(risks, fmt.Sprintf("retention.bytes=%d lets a burst delete unread events before retention.ms: set it to -1", size))
	}
	switch {
	case len(risks) > 0:
		return warning("%s", strings.Join(risks, "; "))
	case !told:
		return skipped("the broker does not report unclean.leader.election.enable")
	}
	return ok("only in-sync replicas become leaders, and no size limit deletes events")
}

// topicSettings returns the settings of a topic. untold is the error of the request for them.
func topicSettings(name string, configs kadm.ResourceConfigs, untold error) (map[string]string, error) {
	n := slices.IndexFunc(configs, func(resource kadm.ResourceConfig) bool { return resource.Name == name })
	if n < 0 {
		return nil, cmp.Or(untold, errors.New("no answer names it"))
	}
	return topicinfo.Settings(configs[n]), configs[n].Err
}

func (e *examination) retentionWindow(ctx context.Context) Result {
	window := e.config.Window
	if window.Dedup == retention.Forever {
		return ok("inbox rows are kept forever, so every duplicate is detected")
	}
	topics, err := e.topicNames(ctx, e.file("topics"), topicsReadSQL) // other services may write the latter
	if err != nil && len(topics) == 0 {
		return e.skip(ctx, err)
	}
	kept := e.take(topicinfo.Retentions(ctx, e.admin, topics...))
	var short, unlimited, slow []string
	var longest time.Duration
	for _, topic := range topics {
		age, segment := kept[topic].Age, kept[topic].Segment
		switch err := window.Check(age); {
		case errors.Is(err, retentionrule.ErrUnlimited):
			unlimited = append(unlimited, topic)
		case err != nil:
			short = append(short, fmt.Sprintf("topic %s: %s", topic, err))
		case age != retention.Forever && segment > window.Dedup-age:
			slow = append(slow, fmt.Sprintf("%s (%s and %s)", topic, age, segment))
		default:
			longest = max(longest, age)
		}
	}
	switch {
	case len(short) > 0:
		return failed("%s: raise inbox.dedup_window, or lower the topic's retention.ms", strings.Join(short, "; "))
	case len(unlimited) > 0:
		return warning("%s: these topics keep records forever, but inbox rows are deleted after %s. Rereading them repeats older effects. Limit their retention, or set inbox.dedup_window=forever or retention.accept_unlimited_topics=true",
			strings.Join(unlimited, ", "), window.Dedup)
	case len(slow) > 0:
		return warning("Kafka deletes whole segments, and retention.ms plus segment.ms exceeds the dedup window of %s: %s. Raise inbox.dedup_window, or lower the topic's segment.ms",
			window.Dedup, strings.Join(slow, ", "))
	case len(kept) == 0:
		return skipped("no topic reports its retention")
	case longest == retention.Forever:
		return ok("%s; a topic keeps its records for ever, which is accepted", window.Dedup)
	}
	return ok("%s, and topics keep records for %s at most", window.Dedup, longest)
}
