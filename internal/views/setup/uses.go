package setup

import (
	"slices"
	"strings"

	"github.com/millrace-go/millrace/migrations"
)

// format is the oldest version on whose tables a process works. Later migrations add only rights, or what a process can do without.
const format = 45

// Uses says what a process does in the database. Writing and upkeep are not among it: a write returns its error to the caller, and
// upkeep logs a missing right while events flow.
type Uses struct {
	Relay, Consumer bool
	Offsets         bool // the consumers store Kafka's offsets
	Log             bool // PostgreSQL is the broker
}

// These objects are named without a function's arguments. A right on any object that no list names counts as used.
var (
	ofOffsets = strings.Fields("inbox_offset inbox_identity inbox_purged inbox_skip")
	ofLog     = strings.Fields("outbox_log inbox_cursor append_log read_log start_cursor require_broker")
	// Every purpose has these functions, but relays and consumers do not call them.
	ofOthers = strings.Fields("cancel_timer move_timer last_version conflicting_event publish publish_outbox outbox_wake_up sequences_in_use")
	// A relay reads these tables only for the metrics.
	relayReports = strings.Fields(`audit outbox_series inbox inbox_lag inbox_pause inbox_topic inbox_offset inbox_consumer inbox_process
		external_unknown retention_consumer retention_control ledger_run replay replay_event`)
	// Without these, a relay is only slower.
	relaySpares = strings.Fields("read_recent")
	// A consumer works without these.
	consumerSpares = strings.Fields("audit renew_statistics")
	// Without these, a relay's start fails.
	relayStart = strings.Fields("outbox outbox_shard outbox_position_seq append_log")
)

func among(list []string, r migrations.Right) bool {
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

// rights returns those rights of the purposes that the process uses, each once.
func (u Uses) rights() (list []migrations.Right) {
	for _, purpose := range u.purposes() {
		for _, r := range migrations.Rights(purpose) {
			listed := slices.ContainsFunc(list, func(l migrations.Right) bool {
				return l.Object == r.Object && l.Privilege == r.Privilege && slices.Equal(l.Columns, r.Columns)
			})
			if !listed && u.needs(purpose, r) {
				list = append(list, r)
			}
		}
	}
	return list
}

func (u Uses) needs(purpose migrations.Purpose, r migrations.Right) bool {
	switch {
	case among(ofOthers, r), among(relaySpares, r), r.Object == "schema_version":
		return false
	case among(ofLog, r):
		return u.Log
	case purpose == migrations.Relay:
		return r.Privilege != "SELECT" || !among(relayReports, r)
	case among(ofOffsets, r):
		return u.Offsets
	}
	return !among(consumerSpares, r)
}
