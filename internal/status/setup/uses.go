package setup

import (
	"slices"
	"strings"

	"github.com/millrace-go/millrace/internal/database/privilege"
	"github.com/millrace-go/millrace/migrations"
)

// Uses says what a process does in the database. Writing and upkeep are not among it: a write returns its error to the caller, and
// upkeep logs a missing privilege while events flow.
type Uses struct {
	Relay, Consumer bool
	Offsets         bool // the consumers store Kafka's offsets
	Log             bool // PostgreSQL is the broker
	Outside         bool // the consumers read a broker outside the database; only a pipeline knows that
	Features
}

// Features says which parts of a consumer's privileges the consumers of a process need.
type Features struct {
	Routes bool // a consumer takes only some types of a topic
	Calls  bool // a route is a handlers.Call
	Rate   bool // a consumer has a rate limit

	RetryClocks bool // a consumer retries parked events for a time, which it keeps in inbox_call
}

// These objects are named without a function's arguments. A privilege on any object that no list names is one that events need.
var (
	ofOffsets = strings.Fields("inbox_offset inbox_identity inbox_purged inbox_skip")
	ofLog     = strings.Fields("outbox_log inbox_cursor append_log read_log start_cursor require_broker require_anchor log_end")
	ofCalls   = strings.Fields("external_effect inbox_call take_call release_call erased")
	// Every purpose has these functions, but relays and consumers do not call them.
	ofOthers = strings.Fields(`cancel_timer move_timer last_version conflicting_event publish publish_outbox outbox_wake_up sequences_in_use
		before_start broker_is_open durable edits_of inbox_valid lineage log_closed_at read_until`)
	// Every purpose has these functions too, but only consumers call them.
	ofConsumers = strings.Fields("first_blocked first_due mark_event")
	// A relay reads these tables only for the metrics.
	relayReports = strings.Fields(`outbox_series outbox_log inbox inbox_lag inbox_pause inbox_topic inbox_offset inbox_consumer inbox_process
		external_unknown retention_consumer retention_control ledger_run replay replay_event`)
	// A relay sends events without these. It is slower, fires no timers, or does not notice Debezium or a kill.
	relaySpares = strings.Fields("audit read_recent fire_timers outbox_timer outbox_carrier ledger_resend process_presence")
	// A consumer handles events without these. It does not declare itself, count crashes, name stuck events, notice a kill, or
	// remember the version of a correction that it skips.
	consumerSpares = strings.Fields(`audit emptied broker renew_statistics declare_consumers inbox_suspect inbox_stuck outbox_shard process_presence
		inbox_unapplied_version`)
	// Without these, a relay's start fails.
	relayStart = strings.Fields("outbox outbox_shard outbox_position_seq append_log broker")
)

func among(list []string, r privilege.Privilege) bool {
	name, _, _ := strings.Cut(r.Object, "(")
	return slices.Contains(list, name)
}

// purposes returns the purposes that the process's role needs.
func (u Uses) purposes() (list []migrations.Purpose) {
	if u.Relay {
		list = append(list, migrations.Relay)
	}
	if u.Consumer {
		list = append(list, migrations.Consumer)
	}
	return list
}

// privileges returns those privileges of the purposes that concern the process, each once.
func (u Uses) privileges() (list []privilege.Privilege) {
	for _, purpose := range u.purposes() {
		for _, r := range privilege.Of(purpose) {
			listed := slices.ContainsFunc(list, func(l privilege.Privilege) bool {
				return l.Object == r.Object && l.Privilege == r.Privilege && slices.Equal(l.Columns, r.Columns)
			})
			if !listed && u.concerns(purpose, r) {
				list = append(list, r)
			}
		}
	}
	return list
}

func (u Uses) concerns(purpose migrations.Purpose, r privilege.Privilege) bool {
	switch {
	case among(ofOthers, r), r.Object == "schema_version":
		return false
	case among(ofLog, r):
		return u.Log
	case r.Object == "outbox_kafka", slices.Contains(r.Columns, "partitioner"):
		return !u.Log
	case purpose == migrations.Relay:
		return !among(ofConsumers, r) && !among(ofCalls, r)
	}
	return u.Offsets || !among(ofOffsets, r)
}

// needs reports whether the process's events stop without a privilege, which may name only some of its columns.
func (u Uses) needs(r privilege.Privilege) bool {
	return r.Kind == schemaKind || slices.ContainsFunc(u.purposes(), func(purpose migrations.Purpose) bool {
		return u.concerns(purpose, r) && !u.spares(purpose, r) && slices.ContainsFunc(privilege.Of(purpose), func(own privilege.Privilege) bool {
			inOwn := func(column string) bool { return slices.Contains(own.Columns, column) }
			return own.Object == r.Object && own.Privilege == r.Privilege && (len(own.Columns) == 0 || slices.ContainsFunc(r.Columns, inOwn))
		})
	})
}

// spares reports whether the events of a purpose flow without one of its privileges.
func (u Uses) spares(purpose migrations.Purpose, r privilege.Privilege) bool {
	switch {
	case purpose == migrations.Relay:
		return among(relaySpares, r) || among(relayReports, r) || slices.Equal(r.Columns, []string{"cluster_id"})
	case r.Object == "inbox_call" && r.Privilege != "DELETE", r.Object == "external_effect" && r.Privilege == "SELECT":
		return !u.Calls && !u.RetryClocks
	case among(ofCalls, r):
		return !u.Calls
	case r.Object == "inbox_rate":
		return !u.Rate
	case r.Object == "inbox_route":
		return !u.Routes
	}
	return among(consumerSpares, r) || r.Object == "inbox" && r.Privilege == "DELETE" // the events of a batch then run alone
}
