// Package health has the one list of health checks. The command doctor runs each named check with [Examine]. The command top and the
// console run the checks that have alerts, at each refresh: a [Source] and [ReadKafka] read the facts, [NewOutflow] and [NewInflow]
// combine them, and [Judge] lists the concerns.
//
//	results, err := health.Examine(ctx, health.Services{DB: db, Kafka: client}, health.Config{Schema: "millrace"})
//
// Examine has only two side effects: it requests a producer id, and it sends a notification that wakes relays. Each check has its own
// time limit. A check that cannot run is skipped and says why. No result contains an address with its user, a password or the text of
// a statement.
package health

import "context"

// check is one question about the system.
type check struct {
	name  string // as doctor prints it; doctor leaves out a check that has neither this nor several
	needs need

	// read adds the check's own facts to a Flow, at a bounded cost. Doctor and each refresh call it.
	read func(*Source, context.Context, *Flow) error
	// alerts judge the facts at each refresh.
	alerts alerts
	// severity lets the alerts judge for doctor too. It is the status that their concerns give the check.
	severity Status

	// examine is what only doctor does. It reads what would cost a refresh too much, and states the effective value.
	examine examiner
	// several replaces name and examine where the names depend on what is found.
	several func(*examination, context.Context) []Result
}

type examiner = func(*examination, context.Context) Result

// alerts are keyed by their rank among all alerts, the most urgent first. What stops events has a rank below 20, what delays them
// has one below 30, and what has already happened comes last.
type alerts map[int]func(situation) []Concern

// need is a set of conditions under which doctor runs a check.
type need int

const (
	database    need = 1 << iota
	cluster          // Kafka answers
	kafkaClient      // it describes Millrace's use of Kafka, even while that is unreachable
	kafkaOrLog       // it needs cluster, unless PostgreSQL is the broker
	logOnly          // it describes PostgreSQL as the broker
	relayed          // it does not apply under Debezium
	erasing          // Config.For has ForErasure; few roles should have those privileges
	ownLimit         // it may wait longer than Config.Timeout, and applies that limit to each of its steps
)

// checks returns the list in the order in which doctor runs and prints it. A list serves one examination, because its checks share
// some readings.
func checks() []check {
	type e = examination
	type s = situation
	server, tables, sequence := once((*e).settings), once((*e).tables), once((*e).sequence)
	shards, parked := once((*e).shards), once((*e).parked)
	return []check{
		{name: "postgres.reachable", examine: (*e).reachPostgres},
		{name: "kafka.reachable", needs: kafkaClient, examine: (*e).reachKafka, alerts: alerts{43: s.unreadableKafka}},
		{name: "postgres.version", needs: database, examine: server(settings.checkVersion)},
		{name: "postgres.primary", needs: database, examine: server(settings.checkPrimary)},
		{name: "postgres.synchronous_commit", needs: database, examine: server(settings.checkCommit)},
		{name: "postgres.crash_safety", needs: database, examine: server(settings.checkCrashSafety)},
		{name: "postgres.wal_level", needs: database, examine: server(settings.checkWAL)},
		{name: "postgres.isolation", needs: database, examine: server(settings.checkIsolation)},
		{name: "postgres.idle_in_transaction", needs: database, examine: server(settings.checkIdle)},
		{name: "postgres.statement_timeout", needs: database, examine: server(settings.checkStatementTimeout)},
		{name: "postgres.lock_timeout", needs: database, examine: server(settings.checkLockTimeout)},
		{name: "postgres.planner", needs: database, examine: server(settings.checkPlanner)},
		{name: "postgres.encoding", needs: database, examine: server(settings.checkEncoding)},
		{name: "rights.role", needs: database, examine: (*e).role},
		{name: "schema.version", needs: database, examine: (*e).schemaVersion},
		{name: "schema.shards", needs: database, examine: (*e).shardCount},
		{name: "schema.rows", needs: database, examine: (*e).ownRows},
		{name: "schema.indexes", needs: database, examine: (*e).validIndexes},
		{name: "schema.triggers", needs: database, examine: (*e).enabledTriggers},
		{name: "schema.owners", needs: database, examine: (*e).owners},
		{name: "schema.sequence", needs: database, examine: sequence(positions.checkNext)},
		{name: "schema.moved", needs: database, examine: (*e).renewed},
		{name: "schema.sequence_cache", needs: database, examine: sequence(positions.checkCache)},
		{name: "rights.relay", needs: database, examine: privilegesOf(ForRelay)},
		{name: "rights.writer", needs: database, examine: privilegesOf(ForWriter)},
		{name: "rights.consumer", needs: database, examine: privilegesOf(ForConsumer)},
		{name: "rights.operator", needs: database, examine: privilegesOf(ForOperator)},
		{name: "rights.retention", needs: database, examine: privilegesOf(ForRetention)},
		{name: "rights.reconcile", needs: database, examine: privilegesOf(ForReconcile)},
		{name: "rights.erasure", needs: database | erasing, examine: privilegesOf(ForErasure)},
		{name: "rights.anchor", needs: database, examine: (*e).anchor},
		{name: "rights.public", needs: database, examine: (*e).publicFunctions},
		{name: "rights.records", needs: database, examine: (*e).deadLetterRecords},
		{name: "clock.database", needs: database, examine: (*e).databaseClock},
		{name: "clock.machine", needs: database, examine: (*e).machineClock},
		{name: "pooler.mode", needs: database, examine: (*e).pooler},
		{name: "postgres.connections", needs: database, examine: (*e).connections},
		{name: "wake_up.trigger", needs: database, examine: (*e).trigger},
		{name: "wake_up.listen", needs: database, examine: (*e).listen},
		{name: "horizon.transactions", needs: database, examine: (*e).horizon},
		{name: "horizon.prepared", needs: database, examine: (*e).prepared},
		{name: "horizon.slots", needs: database, examine: (*e).slots},
		{name: "horizon.standbys", needs: database, examine: (*e).standbys},
		{name: "postgres.failover", needs: database, examine: (*e).failover},
		{needs: database, several: (*e).carrier},
		{needs: database, several: (*e).movedKeys},
		{name: "outbox.relays", needs: database | relayed, read: (*Source).readRelays, examine: (*e).relays,
			alerts: alerts{11: s.Stopped, 21: s.backlogs}},
		{name: "outbox.leases", needs: database | relayed, examine: (*e).leases},
		{name: "outbox.shards", needs: database | relayed, examine: shards(ownership.checkOwners)},
		{name: "outbox.suspects", needs: database | relayed, examine: shards(ownership.checkSuspects)},
		{name: "outbox.overlooked", needs: database, examine: (*e).overlooked},
		{name: "outbox.quarantined", needs: database | relayed, examine: parked(parking.checkQuarantined), alerts: alerts{32: s.quarantined}},
		{name: "outbox.retrying", needs: database | relayed, examine: parked(parking.checkRetrying)},
		{name: "outbox.held", needs: database, read: (*Source).readHeld, examine: states("no topic"), alerts: alerts{13: s.held}, severity: Failed},
		{name: "outbox.paused", needs: database, read: (*Source).readPauses, examine: (*e).paused},
		{name: "consumer.skipped", needs: database, read: (*Source).readSkips, alerts: alerts{34: s.skippedEvents}, severity: Warning,
			examine: states("no consumer has skipped events of a type that it has a route for")},
		{name: "outbox.timers", needs: database, read: (*Source).readTimers, examine: (*e).timers, alerts: alerts{23: s.stuckTimers}, severity: Warning},
		{name: "outbox.series", needs: database, read: (*Source).readSeries, examine: (*e).series, alerts: alerts{24: s.overdueSeries}, severity: Warning},
		{name: "consumer.waiting", needs: database, read: (*Source).readWaits, examine: (*e).longestWait,
			alerts: alerts{16: s.nacked, 17: s.standing, 18: s.runningLong, 25: s.retrying}, severity: Warning},
		{name: "inbox.dead_letters", needs: database, examine: (*e).deadLetters, alerts: alerts{12: s.failingNow, 36: s.failedEarlier}, severity: Warning},
		{name: "inbox.unknown_calls", needs: database, read: (*Source).readCalls, examine: states("none"), alerts: alerts{35: s.unknownCalls}, severity: Warning},
		{name: "watermill.forwarder", needs: database, examine: (*e).oldForwarder},
		{name: "retention.window", needs: cluster, examine: (*e).retentionWindow},
		{name: "retention.pace", needs: database, read: (*Source).readUpkeep, examine: (*e).upkeepPace, alerts: alerts{40: s.Upkeep}, severity: Warning},
		{name: "tables.autovacuum", needs: database, examine: tables(autovacuum)},
		{name: "tables.updated", needs: database, examine: tables(updated)},
		{name: "tables.dead_rows", needs: database, examine: tables(deadRows)},
		{name: "tables.bloat", needs: database, examine: tables(bloat)},
		{name: "tables.logged", needs: database, examine: tables(logged)},
		{name: "broker.version", needs: cluster, examine: (*e).brokerVersion},
		{name: "broker.topic_ids", needs: cluster, examine: (*e).topicIDs},
		{name: "broker.auto_create_topics", needs: cluster, examine: (*e).brokerSettings},
		{name: "producer.acks", needs: kafkaClient, examine: states(acknowledgements)},
		{name: "producer.partitioner", needs: kafkaClient, examine: (*e).partitioner},
		{name: "producer.compression", needs: kafkaClient, examine: (*e).compression},
		{name: "producer.max_message_bytes", needs: kafkaClient, examine: (*e).maxMessageBytes},
		{name: "producer.idempotence", needs: cluster, examine: (*e).idempotence},
		{name: "consumer.start", needs: kafkaClient, examine: subscriberDefault("Start", "oldest: a group without offsets skips nothing")},
		{name: "consumer.session_timeout", needs: kafkaClient,
			examine: subscriberDefault("SessionTimeout", "45s: a dead member keeps its partitions for up to this long")},
		{name: coordinatorCheck, needs: cluster | database | ownLimit, examine: (*e).coordinators},
		{name: "consumer.offsets", needs: cluster | database, examine: (*e).committedOffsets, alerts: alerts{14: s.lost}},
		{name: "consumer.members", needs: kafkaOrLog | database, examine: (*e).members,
			alerts: alerts{15: s.missed, 19: s.deadMembers, 37: s.absent, 38: s.missingGroups}, severity: Warning},
		{several: (*e).topics},
		{name: "consumer.topics", needs: database | logOnly, read: (*Source).readUnconsumed, examine: states("each topic with events has a consumer"),
			alerts: alerts{39: s.unconsumedTopics}, severity: Warning},
		{needs: ownLimit, several: (*e).peers, alerts: alerts{42: s.ofPeers}},
		{read: (*Source).readRuns, alerts: alerts{31: s.findings, 33: s.failedRun}},
		{alerts: alerts{41: s.replays}},
	}
}

// states is the examiner of a check that has no value to report.
func states(text string) examiner {
	return func(*examination, context.Context) Result { return ok("%s", text) }
}

// once returns a maker of examiners that share one reading, and its failure.
func once[T any](read func(*examination, context.Context) T) func(judge func(T) Result) examiner {
	var facts *T
	var failure error
	return func(judge func(T) Result) examiner {
		return func(e *examination, ctx context.Context) Result {
			if facts == nil {
				facts = new(read(e, ctx))
				failure = e.explained(ctx, e.err)
			}
			e.err = failure
			return judge(*facts)
		}
	}
}
