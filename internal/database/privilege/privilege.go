// Package privilege lists the objects of the schema, and the privileges that each purpose of a database role needs on them.
// Package migrations grants these privileges, and the checks at startup look for them.
package privilege

import (
	"slices"
	"strings"
)

// The values of Privilege.Kind.
const (
	Table    = "table" // or view
	Sequence = "sequence"
	Function = "function"
)

// Privilege is one permitted action on one object of the schema.
type Privilege struct {
	Kind      string   // Table, Sequence or Function
	Object    string   // its name without the schema; a function's ends with its parentheses
	Privilege string   // as GRANT spells it: "SELECT"
	Columns   []string // nil = the whole table
}

// Purposes lists the purposes of a service's own roles except erasure, so a role that has all of them still cannot change an event.
func Purposes[P ~string]() []P {
	return []P{"writer", "relay", "consumer", "operator", "retention", "reconcile"}
}

// Of returns the privileges that a migrations.Purpose needs. migrations.Grants gives exactly these, plus usage of the schema.
func Of[P ~string](purpose P) []Privilege {
	list := slices.Clone(byPurpose[string(purpose)])
	if len(list) == 0 {
		return nil
	}
	if purpose == "erasure" {
		list = slices.Concat(byPurpose["operator"], list)
	}
	for _, function := range commonFunctions {
		list = append(list, on(function, "EXECUTE")...)
	}
	return list
}

// on returns the privileges on one object. If columns are given, the privileges cover only those.
func on(object, privileges string, columns ...string) []Privilege {
	kind := Table
	switch {
	case strings.HasSuffix(object, ")"):
		kind = Function
	case slices.Contains(Sequences, object):
		kind = Sequence
	}
	var list []Privilege
	for _, privilege := range strings.Fields(privileges) {
		list = append(list, Privilege{kind, object, privilege, strings.Fields(strings.Join(columns, " "))})
	}
	return list
}

// The objects of the schema that privileges apply to.
var (
	Tables = []string{
		"aggregate_version", "audit", "erased_event", "external_effect", "external_unknown", "inbox", "inbox_duplicate", "inbox_key", "inbox_offset", "inbox_suspect",
		"inbox_topic", "ledger_control", "ledger_explanation",
		"ledger_finding", "ledger_part", "ledger_repair", "ledger_resend", "ledger_run", "ledger_seen", "outbox", "outbox_cleaned",
		"outbox_control", "outbox_lane", "outbox_parked", "outbox_pause", "outbox_receipt", "outbox_receipt_batch", "outbox_relay",
		"outbox_series", "outbox_shard", "outbox_status", "outbox_timer", "outbox_topic", "replay", "replay_event", "retention_consumer", "retention_control", "schema_version",
		"incarnation", "publish_number", "publish_run", "outbox_discard", "inbox_identity", "inbox_purged", "inbox_skip",
		"inbox_call", "inbox_rate", "inbox_pause", "job_halt", "ledger_refill",
		"inbox_consumer", "inbox_gaps", "inbox_process", "inbox_route", "inbox_subscription", "retention_topic",
		"retention_archive", "retention_cleaner", "retention_pace", "outbox_carrier",
		"ledger_exception", "ledger_failure", "ledger_operation", "ledger_proof", "ledger_tally",
		"ledger_current", "ledger_history", "ledger_listing",
		"outbox_log", "inbox_cursor", "inbox_lag", "inbox_stuck", "outbox_copy", "process_presence", "outbox_kafka", "inbox_unapplied_version",
	}
	Sequences = []string{
		"audit_id_seq", "inbox_duplicate_id_seq", "inbox_sequence", "ledger_finding_id_seq", "ledger_tally_id_seq", "outbox_parked_entry_seq",
		"outbox_position_seq", "outbox_receipt_batch_id_seq", "outbox_timer_id_seq", "schema_version_id_seq", "ledger_run_number_seq",
	}

	// commonFunctions run with the caller's privileges, or reveal no event. Every purpose gets them, because PUBLIC may lack its default.
	commonFunctions = []string{
		"anchor()", "before_start(timestamptz, jsonb, timestamptz, integer, bigint)", "broker()", "broker_is_open()", "cancel_timer(text, text, text)",
		"clock()", "conflicting_event(text, text, text, bigint, text, text)", "durable()", "edits_of(text)", "emptied()", "erased(text[])",
		"first_blocked(text, text, bytea, bigint)", "first_due(text, text, timestamptz, timestamptz, timestamptz)",
		"inbox_valid(text, text, text, timestamptz, jsonb)", "last_version(text, text)", "lineage()", "log_closed_at()", "log_end(text)",
		"mark_event(text, text, integer, text, integer, bigint, timestamptz, bytea, bytea, text, text, bigint)",
		"move_timer(text, text, text, timestamptz)", "outbox_wake_up()",
		"publish(text, text, jsonb, text, text, bigint, integer, text, text, text, text, timestamptz, jsonb, bytea, boolean, integer)",
		"publish_outbox(boolean)", "read_until(text, text)", "require_anchor(text)",
		"release_call(text, text, uuid, integer)", "sequences_in_use(boolean)",
		"take_call(text, text, text, text, bytea, uuid, interval, timestamptz, bigint, integer, boolean, text, bytea, boolean, interval, boolean)",
	}
	// PrivateFunctions are revoked from PUBLIC, which gets them back from a dump without privileges. Triggers are among them, because
	// a role could attach one to a table of its own.
	PrivateFunctions = []string{
		"renew_transaction_ids()", "renew_rows()", "renew_statistics()", withdrawRefill, readRecent, reopenHandled, writtenBefore,
		startCursor, "log_number_at(text, timestamp with time zone)", "log_receipts(text, bigint, bigint)", "log_unbroken_from(text, bigint)",
		"fire_timers(bigint[], bigint)", "declare_consumers(uuid, text, jsonb)", "unskip(text, text[])", recordOutcome, "require_broker(text)", appendLog, readLog,
		"mark_purged(text, text, integer, boolean, bigint[], timestamptz[], timestamptz[])", replaceOutcome,
		"begin_reading()", "check_event()", "guard_presence()", "keep_erased()", "note_archive()", "note_cursor()", "note_purged()", "note_purged_duplicates()", "note_start()",
		"obey_broker()", "obey_carrier()", "withhold_erased()",
	}
	Functions = slices.Concat(commonFunctions, PrivateFunctions)
)

const (
	recordOutcome  = "record_outcome(text, text, text, bytea, text, text)"
	replaceOutcome = "replace_outcome(text, text, text, bytea, text, text)"
	appendLog      = "append_log(text, text[], bigint, timestamp with time zone, boolean, text)"
	startCursor    = "start_cursor(text, text, timestamp with time zone, timestamp with time zone)"
	withdrawRefill = "withdraw_refill(text, text, timestamp with time zone)"
	reopenHandled  = "reopen_handled(text, text, text[], timestamp with time zone, timestamp with time zone)"
	writtenBefore  = "written_before(text[], text[])"
	readRecent     = "read_recent(text, integer[], bigint[], bigint, integer)"
	readLog        = "read_log(text, bigint, integer, bigint, text)"
)

// Columns that several purposes share.
const (
	// inboxFacts leaves out an event's content: key, payload, headers and errors.
	inboxFacts = "consumer event_id state topic kafka_partition kafka_offset record_time payload_hash attempts deaths replays due_at created_at updated_at xid"
	// timerContent is what replacing a timer changes.
	timerContent = "due_at event_id kind aggregate_type aggregate_id event_version tenant partition_key payload metadata"
	// auditEntry leaves out the time and the transaction id, so an author cannot set them.
	auditEntry = "actor action subject reason detail"
	// replayTimes tells the metrics since when a replayed event has waited. It leaves out actors and reasons.
	replayTimes = "at action subject"
)

// byPurpose is the only list of what each purpose may do, apart from commonFunctions. The database refuses everything else.
//
// Locking a row needs the privilege to update one of its columns. A role that only locks gets a harmless column: outbox.shard is
// generated or guarded by the trigger check_event, a constraint keeps ledger_control.one true, and inbox_key.since decides nothing.
// Retention's inbox.consumer is the exception.
var byPurpose = map[string][]Privilege{
	"writer": slices.Concat(
		on("outbox", "INSERT", "event_id topic kind aggregate_type aggregate_id aggregate_version event_type event_version tenant partition_key payload metadata deliver_at"),
		// A writer reads these columns to name a conflict, and to check a commit whose answer was lost.
		on("outbox", "SELECT", "position event_id topic aggregate_type aggregate_id aggregate_version event_type shard created_at"),
		on(writtenBefore, "EXECUTE"),          // for a copy, and for the follow-ups of an event that is handled again
		on("outbox_shard", "SELECT", "shard"), // for the order of events without a key
		on("outbox_copy", "INSERT"),
		on("aggregate_version", "SELECT INSERT"), on("aggregate_version", "UPDATE", "version"),
		on("outbox_timer", "SELECT", "topic event_type key"), on("outbox_timer", "DELETE"),
		on("outbox_timer", "INSERT", "topic event_type key", timerContent), on("outbox_timer", "UPDATE", "id failures retry_at last_error", timerContent),
		on("outbox_series", "SELECT"), on("outbox_series", "INSERT", "topic event_type key"), on("outbox_series", "UPDATE", "ticked_until next_at"),
		on("schema_version", "SELECT"),
	),
	"relay": slices.Concat(
		on("outbox_timer", "SELECT", "id due_at retry_at failures"), on("outbox_timer_id_seq", "SELECT"), on("fire_timers(bigint[], bigint)", "EXECUTE"),
		on("outbox_series", "SELECT", "next_at"), // for the metrics
		on("outbox", "SELECT"), on(readRecent, "EXECUTE"),
		on("outbox_receipt_batch", "SELECT"),
		on("outbox_receipt_batch", "INSERT", "shard bucket positions kafka_partitions kafka_offsets attempts topic claim_version"),
		on("outbox_relay", "SELECT DELETE"), on("outbox_relay", "INSERT", "relay_id name lease_ms lease_until carrier broker"), on("outbox_relay", "UPDATE", "lease_until"),
		on("outbox_relay", "UPDATE", "cluster_id"),
		on("process_presence", "SELECT DELETE"), on("process_presence", "INSERT", "scope name lock"), // a trigger limits the scope
		on("outbox_shard", "SELECT"),
		on("outbox_shard", "UPDATE", "relay_id claim_id claim_version frontier_snapshot frontier_position anchor takeovers suspect suspect_tries"),
		on("outbox_parked", "SELECT DELETE"),
		on("outbox_parked", "INSERT", "shard position event_id topic partition_key aggregate_type aggregate_id state blocks attempts due_at stage error_class first_error last_error"),
		on("outbox_parked", "UPDATE", "state blocks attempts due_at stage error_class first_error last_error entry revision updated_at"),
		on("outbox_discard", "SELECT DELETE"),
		on("outbox_parked_entry_seq", "USAGE"),
		on("outbox_lane", "SELECT DELETE"),
		on("outbox_lane", "INSERT", "shard topic frontier_snapshot frontier_position held reason last_error failures"),
		on("outbox_lane", "UPDATE", "frontier_snapshot frontier_position held reason last_error failures since"),
		on("outbox_topic", "SELECT"), on("outbox_topic", "INSERT", "topic partitions"), on("outbox_topic", "INSERT", "partitioner"),
		on("outbox_kafka", "SELECT"), on("outbox_kafka", "INSERT UPDATE", "partitioner assumed cluster_id"),
		on("outbox_pause", "SELECT"), on("outbox_control", "SELECT"), on("schema_version", "SELECT"),
		on("require_broker(text)", "EXECUTE"), on(appendLog, "EXECUTE"), on("inbox_lag", "SELECT"), on("outbox_log", "SELECT"), // if PostgreSQL is the broker
		// Under Debezium it reads the receipts from the topics, and those of lost events from their repair.
		on("outbox_carrier", "SELECT"),
		on("ledger_resend", "SELECT", "event_id shard position result topic kafka_partition kafka_offset"),
		on("outbox_position_seq", "SELECT"),        // it compares it with the positions when it starts
		on("audit", "INSERT", auditEntry),          // what it skips because of a policy
		on("inbox", "SELECT", inboxFacts),          // for the metrics of consumers and replays
		on("inbox", "SELECT", "key_hash sequence"), // it reads waiting events in the order of their index
		on("audit", "SELECT", replayTimes),
		on("external_unknown", "SELECT", "consumer"),
		on("inbox_pause", "SELECT"),
		// It reports consumers, reconciliation and retention whose own processes have died.
		on("inbox_topic", "SELECT"), on("inbox_offset", "SELECT", "consumer topic"), on("retention_consumer", "SELECT"),
		on("inbox_consumer", "SELECT"), on("inbox_process", "SELECT"), on("inbox", "SELECT", "unrouted_type skip"),
		on("ledger_run", "SELECT", "state watermark balanced"), on("retention_control", "SELECT", "succeeded_at"),
		on("replay", "SELECT", "id state"),
		on("replay_event", "SELECT", "replay_id result"),
	),
	"consumer": slices.Concat(
		on("inbox", "SELECT DELETE"), // it deletes what it wrote in the same transaction, when a batch comes apart
		on("inbox", "INSERT", "consumer event_id state topic kafka_partition kafka_offset record_time payload_hash attempts rounds deaths due_at record_key payload headers error_class first_error last_error stack fingerprint key_hash sequence"),
		on("inbox", "UPDATE", "state attempts deaths due_at record_key payload headers error_class first_error last_error stack fingerprint updated_at claim rounds key_hash"),
		on("inbox", "UPDATE", "claimed_by claimed_until"),
		on("inbox_key", "SELECT DELETE"), on("inbox_key", "INSERT", "consumer topic key_hash"), on("inbox_key", "UPDATE", "since"), // to lock it
		on("inbox_duplicate", "INSERT", "consumer event_id kind topic kafka_partition kafka_offset"),
		on("inbox_unapplied_version", "SELECT INSERT"),
		on("inbox_offset", "SELECT INSERT"), on("inbox_offset", "UPDATE", "topic_id next_offset began_at recreated_at"),
		// It notices a restore or a failover, and records what it skips on purpose.
		on("inbox_identity", "SELECT"), on("inbox_purged", "SELECT"),
		on("inbox_skip", "INSERT", "consumer topic topic_id kafka_partition from_offset to_offset reason"),
		// Its skips and purge marks follow a topic to another id.
		on("inbox_skip", "SELECT"), on("inbox_purged", "INSERT"), on("inbox_purged", "UPDATE", "below duplicates_below steps moved_by moved_since"),
		on("inbox_sequence", "USAGE"),
		on("inbox_pause", "SELECT"), on("audit", "SELECT", replayTimes),
		// If PostgreSQL is the broker, it reads the sent events of every topic.
		on("require_broker(text)", "EXECUTE"), on(readLog, "EXECUTE"), on("outbox_log", "SELECT", "topic first events at"),
		on(startCursor, "EXECUTE"), on("renew_statistics()", "EXECUTE"),
		on("inbox_cursor", "SELECT INSERT"), on("inbox_cursor", "UPDATE", "next owner owner_name lease_until"),
		// It declares itself, and leaves an event that it has no route for to a process that has one.
		on("declare_consumers(uuid, text, jsonb)", "EXECUTE"), on("inbox_process", "SELECT"), on("inbox_route", "SELECT"),
		on("inbox", "INSERT UPDATE", "unrouted_type skip"),
		on("process_presence", "SELECT DELETE"), on("process_presence", "INSERT", "scope name lock"), // a trigger limits the scope
		on("inbox_suspect", "SELECT DELETE"), on("inbox_suspect", "INSERT", "consumer event_id crashes process"),
		on("inbox_suspect", "UPDATE", "crashes process noted_at"),
		on("inbox_stuck", "SELECT INSERT DELETE"), on("inbox_stuck", "UPDATE", "state last_error lease_until"),
		on("outbox_shard", "SELECT", "shard"), // several shards can be why an event is stuck
		on("external_effect", "SELECT"), on("external_effect", "INSERT", "consumer event_id step idempotency_key state aggregate_hash"),
		on("external_effect", "UPDATE", "state outcome done_at repeated_at aggregate_hash"), on("external_effect", "DELETE"), // a refused call
		on("inbox_call", "SELECT INSERT UPDATE DELETE"), on("inbox_rate", "SELECT INSERT UPDATE"),
		on("schema_version", "SELECT"),
	),
	"operator": slices.Concat(
		on("outbox", "SELECT"), on("outbox_receipt", "SELECT"), on("outbox_receipt_batch", "SELECT"), on("outbox_status", "SELECT"),
		on("outbox_relay", "SELECT"), on("outbox_shard", "SELECT"), on("outbox_lane", "SELECT"),
		on("outbox_parked", "SELECT"),
		on("outbox_parked", "UPDATE", "state blocks attempts due_at topic_override metadata_override owner revision updated_at"),
		on("outbox_discard", "INSERT"), on("outbox_carrier", "SELECT"), on("outbox_series", "SELECT DELETE"),
		on("outbox_timer", "SELECT DELETE"), on("outbox_copy", "SELECT INSERT"),
		on("outbox_pause", "SELECT DELETE"), on("outbox_pause", "INSERT", "topic aggregate_type aggregate_id reason actor"),
		on("outbox_control", "SELECT"), on("outbox_control", "UPDATE", "version"),
		on("outbox_topic", "SELECT"), on("outbox_topic", "UPDATE", "partitions confirmed_at"),
		on("outbox_kafka", "SELECT"), on("outbox_kafka", "INSERT UPDATE", "cluster_id"),
		on("publish_run", "SELECT"), on("publish_number", "SELECT"), // so that the publish command does not double an import without a name
		// A correction is a new event.
		on("outbox", "INSERT", "event_id topic kind aggregate_type aggregate_id aggregate_version event_type event_version tenant partition_key payload metadata deliver_at"),
		on("aggregate_version", "SELECT INSERT"), on("aggregate_version", "UPDATE", "version"),
		on("outbox_log", "SELECT"), on("inbox_cursor", "SELECT"), on("inbox_lag", "SELECT"), on(readLog, "EXECUTE"),
		// The console lists consumers and counts what retention would delete.
		on("inbox_topic", "SELECT"), on("retention_control", "SELECT"),
		on("retention_cleaner", "SELECT"), on("retention_pace", "SELECT"), on("ledger_proof", "SELECT", "run_id"), on("ledger_exception", "SELECT"),
		on("inbox_identity", "SELECT"), on("inbox_offset", "SELECT"), on("inbox_purged", "SELECT"), on("inbox_skip", "SELECT"),
		on("inbox", "SELECT"), on("inbox_stuck", "SELECT"), on("inbox_stuck", "UPDATE", "set_aside_at"),
		on("inbox", "UPDATE", "state due_at replays rounds key_hash sequence owner replay_id corrected_by updated_at"),
		// A refill inserts inbox rows, after it has checked that retention did not delete rows of that time.
		on("inbox", "INSERT", "consumer event_id state topic kafka_partition kafka_offset record_time payload_hash attempts rounds due_at record_key payload headers key_hash sequence"),
		on("ledger_control", "SELECT"), on("retention_consumer", "SELECT"), on(withdrawRefill, "EXECUTE"),
		on("inbox_consumer", "SELECT"), on("inbox_process", "SELECT"), on("inbox_route", "SELECT"), on("retention_topic", "SELECT"),
		on("inbox", "UPDATE", "skip"), on("unskip(text, text[])", "EXECUTE"), // it dismisses skipped events, or refills them
		on("inbox", "INSERT", "handled_before"), on(reopenHandled, "EXECUTE"), on(writtenBefore, "EXECUTE"), // it refills handled events
		on("inbox_key", "SELECT DELETE"), on("inbox_key", "INSERT", "consumer topic key_hash"), on("inbox_key", "UPDATE", "since"), // to lock it
		on("inbox_duplicate", "SELECT"), on("inbox_sequence", "USAGE"), on("external_effect", "SELECT", "consumer event_id step idempotency_key state begun_at done_at"),
		on("external_unknown", "SELECT"), on(recordOutcome, "EXECUTE"), on("inbox_call", "SELECT"), on("inbox_rate", "SELECT"),
		on(replaceOutcome, "EXECUTE"), on("external_effect", "SELECT", "by_operator aggregate_hash"),
		on("replay", "SELECT"), on("replay", "INSERT", "id state filter actor reason override per_second max_error_ratio"),
		on("replay", "UPDATE", "state max_error_ratio stop_reason lease_until updated_at"),
		on("replay_event", "SELECT"), on("replay_event", "INSERT", "replay_id n consumer event_id deaths result detail at"),
		on("replay_event", "UPDATE", "result detail at"),
		on("inbox_pause", "SELECT DELETE"), on("inbox_pause", "INSERT", "consumer actor reason"),
		on("job_halt", "SELECT INSERT UPDATE"), on("ledger_refill", "SELECT INSERT"), on("ledger_refill", "UPDATE", "done ended lease_until"),
		on("ledger_run", "SELECT"), on("ledger_part", "SELECT"), on("ledger_finding", "SELECT"), on("ledger_repair", "SELECT"),
		on("ledger_resend", "SELECT"), on("outbox_cleaned", "SELECT"),
		on("ledger_history", "SELECT"), on("ledger_current", "SELECT"), on("ledger_listing", "SELECT"),
		on("ledger_explanation", "SELECT DELETE"), on("ledger_explanation", "INSERT", "kind subject event_id reason actor"),
		on("ledger_explanation", "UPDATE", "event_id reason actor explained_at"),
		on("ledger_run", "UPDATE", "anomalies balanced"), on("ledger_finding", "UPDATE", "state"), // what is explained no longer counts
		on("audit", "SELECT"), on("audit", "INSERT", auditEntry),
		on("schema_version", "SELECT"),
	),
	"erasure": slices.Concat( // in addition to the privileges of Operator
		on("erased_event", "SELECT"), on("erased_event", "INSERT", "event_id topic kafka_partition kafka_offset payload_hash"),
		on("outbox", "UPDATE", "payload metadata"), on("outbox_discard", "SELECT"),
		on("outbox_parked", "INSERT", "shard position event_id topic partition_key aggregate_type aggregate_id state blocks"),
		on("outbox_parked", "UPDATE", "first_error last_error"), on("outbox_pause", "UPDATE", "reason"),
		on("inbox", "UPDATE", "payload headers first_error last_error stack"), on("external_effect", "SELECT UPDATE", "outcome"),
		on("audit", "UPDATE", "reason detail"), on("replay", "UPDATE", "filter reason override"),
		on("ledger_repair", "UPDATE", "reason"), on("ledger_resend", "UPDATE", "detail"),
		on("retention_archive", "SELECT"), on("inbox_stuck", "UPDATE", "last_error"),
	),
	"peer": slices.Concat(
		// Reconciliation and retention follow the consumers.
		on("inbox", "SELECT", inboxFacts, "error_class last_error fingerprint owner corrected_by replay_id sequence"),
		on("inbox", "SELECT", "handled_before"),
		on("inbox_topic", "SELECT"), on("inbox_duplicate", "SELECT"), on("inbox_pause", "SELECT"),
		on("inbox_identity", "SELECT"), on("inbox_offset", "SELECT"), on("inbox_purged", "SELECT"), on("inbox_skip", "SELECT"),
		on("ledger_control", "SELECT"), on("retention_consumer", "SELECT"),
		on("inbox_consumer", "SELECT"), on("inbox_process", "SELECT"), on("inbox", "SELECT", "unrouted_type skip"),
		on("retention_cleaner", "SELECT", "policy"), // a repair stays within the dedup window
		// A trace follows an event to those that it caused. Their metadata names the cause.
		on("outbox", "SELECT", "position xid shard event_id topic aggregate_type aggregate_id aggregate_version event_type metadata created_at"),
		on("outbox_receipt", "SELECT"), on("outbox_receipt_batch", "SELECT"), on("outbox_shard", "SELECT", "shard"),
		on("outbox_parked", "SELECT", "event_id topic state attempts error_class last_error owner created_at"),
		on("replay", "SELECT", "id actor reason created_at"), on("replay_event", "SELECT"), on("audit", "SELECT"),
		on("external_unknown", "SELECT"),
		on("schema_version", "SELECT"),
	),
	"retention": slices.Concat(
		on("inbox_lag", "SELECT"),                                      // for the metrics
		on("outbox", "SELECT DELETE"), on("outbox", "UPDATE", "shard"), // to lock it
		// Restoring an archive is left to the owner, because it writes rows under its own transaction ids.
		on("outbox_receipt", "SELECT"), on("outbox_receipt_batch", "SELECT DELETE"),
		on("outbox_receipt_batch", "UPDATE", "positions kafka_partitions kafka_offsets attempts"), // to remove some receipts of a row
		on("outbox_copy", "SELECT DELETE"),
		on("outbox_parked", "SELECT DELETE"), on("outbox_log", "SELECT DELETE"), on("outbox_log", "UPDATE", "event_ids"),
		on("inbox", "SELECT", inboxFacts, "ctid"), on("inbox", "DELETE"), on("inbox", "UPDATE", "consumer"), on("inbox_topic", "SELECT"),
		on("inbox_offset", "SELECT", "consumer topic kafka_partition recreated_at"), on("inbox_pause", "SELECT", "consumer"),
		on("inbox_duplicate", "SELECT DELETE"), on("external_effect", "SELECT", "consumer event_id step state begun_at done_at"), on("external_effect", "DELETE"),
		on("replay", "SELECT DELETE"), on("replay_event", "SELECT DELETE"),
		on("ledger_control", "SELECT"), on("ledger_control", "UPDATE", "cleaned_until consumed_until"),
		on("ledger_run", "SELECT DELETE"), on("ledger_run", "UPDATE", "state error lease_until updated_at"), // it gives up abandoned ones
		on("ledger_finding", "SELECT DELETE"), on("ledger_explanation", "SELECT DELETE"), on("ledger_seen", "SELECT DELETE"),
		on("ledger_history", "SELECT DELETE"), on("ledger_current", "SELECT"),
		on("ledger_proof", "SELECT", "run_id"), on("ledger_exception", "SELECT"), // they say what outside readers have finished
		on("ledger_repair", "SELECT DELETE"), on("ledger_resend", "SELECT DELETE"),
		on("outbox_cleaned", "SELECT"), on("outbox_cleaned", "INSERT", "topic kafka_partition judged_below judged_ever"),
		on("outbox_cleaned", "UPDATE", "judged_below judged_ever xid"),
		on("retention_control", "SELECT UPDATE"), on("retention_consumer", "SELECT INSERT UPDATE"),
		on("inbox_consumer", "SELECT"), on("retention_topic", "SELECT INSERT UPDATE"),
		on("inbox_process", "SELECT"), on("inbox", "SELECT", "unrouted_type skip"), // it keeps owed skips
		on("ledger_explanation", "INSERT", "kind subject reason actor"), // for the missing records of a retired topic
		on("retention_cleaner", "SELECT INSERT UPDATE DELETE"), on("retention_pace", "SELECT INSERT UPDATE DELETE"),
		on("retention_archive", "SELECT DELETE"),                                                        // a trigger inserts
		on("audit", "SELECT", "id at detail"), on("audit", "INSERT", auditEntry), on("audit", "DELETE"), // of its age
		on("schema_version", "SELECT"),
	),
	"reconcile": slices.Concat(
		on("inbox_lag", "SELECT"), // for the metrics
		on("outbox", "SELECT"), on("outbox_receipt", "SELECT"), on("outbox_receipt_batch", "SELECT"), on("outbox_parked", "SELECT"),
		on("outbox_shard", "SELECT"), on("outbox_lane", "SELECT"), on("outbox_relay", "SELECT"), on("outbox_pause", "SELECT"),
		on("outbox_topic", "SELECT"), on("outbox_topic", "INSERT", "topic partitions"), on("retention_consumer", "SELECT"), // a repair sends, as a relay does
		on("outbox_kafka", "SELECT"),
		on("retention_consumer", "INSERT", "consumer topic witness"), on("retention_consumer", "DELETE"), // outside readers
		on("retention_consumer", "UPDATE", "returned witness forgotten_at"),
		on("inbox_consumer", "SELECT"), on("retention_topic", "SELECT"),
		on("inbox_process", "SELECT"), on("inbox", "SELECT", "unrouted_type skip"), // it counts owed skips
		on("aggregate_version", "SELECT"),
		on("inbox_identity", "SELECT"), on("inbox_offset", "SELECT"), on("inbox_purged", "SELECT"), on("inbox_skip", "SELECT"),
		on("inbox", "SELECT", inboxFacts), on("inbox_duplicate", "SELECT"), on("external_effect", "SELECT", "consumer event_id step state begun_at done_at"),
		on("ledger_control", "SELECT"), on("ledger_control", "UPDATE", "one"), // to lock it
		on("ledger_run", "SELECT INSERT UPDATE"), on("ledger_part", "SELECT INSERT UPDATE DELETE"),
		on("ledger_proof", "SELECT INSERT UPDATE DELETE"), on("ledger_tally", "SELECT INSERT DELETE"),
		on("ledger_exception", "SELECT INSERT DELETE"), on("ledger_operation", "SELECT INSERT DELETE"), on("ledger_failure", "SELECT INSERT DELETE"),
		on("ledger_seen", "SELECT INSERT UPDATE DELETE"), on("ledger_finding", "SELECT INSERT UPDATE DELETE"),
		on("ledger_history", "SELECT INSERT UPDATE"), on("ledger_current", "SELECT"), on("ledger_listing", "SELECT"), on("ledger_run_number_seq", "USAGE"),
		on("ledger_explanation", "SELECT"), on("retention_cleaner", "SELECT"),
		on("inbox_pause", "SELECT"), on("job_halt", "SELECT INSERT UPDATE"), // an interrupt stops its repair
		on("ledger_repair", "SELECT INSERT UPDATE"), on("ledger_resend", "SELECT INSERT UPDATE"),
		on("outbox_cleaned", "SELECT"), on("outbox_cleaned", "UPDATE", "judged_below judged_ever xid"), on("inbox_topic", "SELECT"),
		on("audit", "SELECT"), on("audit", "INSERT", auditEntry),
		on("schema_version", "SELECT"),
	),
}
