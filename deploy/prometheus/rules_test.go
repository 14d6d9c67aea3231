package prometheus_test

import (
	"context"
	"log/slog"
	"maps"
	"math"
	"net/url"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/prometheus/prometheus/model/labels"
	"github.com/prometheus/prometheus/model/value"
	"github.com/prometheus/prometheus/promql"
	"github.com/prometheus/prometheus/promql/parser"
	"github.com/prometheus/prometheus/promql/promqltest"
	"github.com/prometheus/prometheus/rules"
	"github.com/prometheus/prometheus/storage"
	"github.com/prometheus/prometheus/util/teststorage"
	"github.com/stretchr/testify/require"
)

const (
	interval = 15 * time.Second
	healthy  = `
millrace_relay_alive{job="relay",instance="a"} 1x600
millrace_relay_registered{job="relay",instance="a"} 1x600
millrace_relay_shards{job="relay",instance="a"} 64x600
millrace_relay_sweeps_total{job="relay",instance="a"} 1+0.25x600
millrace_relay_swept_total{job="relay",instance="a"} 0x600
millrace_relay_takeovers_total{job="relay",instance="a"} 64x600
millrace_relay_fenced_total{job="relay",instance="a"} 0x600
millrace_relay_publish_attempts_total{job="relay",instance="a"} 0+1500x600
millrace_relay_unknown_outcomes_total{job="relay",instance="a"} 0+3x600
millrace_relay_wake_up_connected{job="relay",instance="a"} 1x600
millrace_relay_clock_offset_seconds{job="relay",instance="a"} -0.2x600
millrace_database_up{job="relay",instance="a"} 1x600
millrace_kafka_up{job="relay",instance="a"} 1x600
millrace_outbox_pending{job="relay",instance="a"} 2000-1x600
millrace_outbox_oldest_pending_seconds{job="relay",instance="a"} 20x600
millrace_outbox_parked{job="relay",instance="a",state="quarantined"} 0x600
millrace_outbox_parked{job="relay",instance="a",state="retrying"} 7x600
millrace_outbox_timers{job="relay",instance="a",state="refused"} 0x600
millrace_outbox_oldest_timer_seconds{job="relay",instance="a",state="overdue"} 2x600
millrace_outbox_live_relays{job="relay",instance="a"} 1x600
millrace_outbox_held_topics{job="relay",instance="a"} 1x600
millrace_inbox_measured{job="relay",instance="a"} 1x600
millrace_consumer_measured{job="relay",instance="a",consumer="mails"} 1x600
millrace_consumer_stalled_seconds{job="relay",instance="a",consumer="mails",topic="orders",partition="0"} 30x600
millrace_outbox_shards{job="relay",instance="a"} 64x600
millrace_outbox_unowned_shards{job="relay",instance="a"} 0x600
millrace_outbox_takeovers_without_progress{job="relay",instance="a"} 1x600
millrace_outbox_topic_held_seconds{job="relay",instance="a",topic="orders",reason="paused"} 0+15x600
millrace_consumer_lag{job="relay",instance="a",consumer="mails",topic="orders",partition="0"} 2000-1x600
millrace_consumer_oldest_unfinished_seconds{job="relay",instance="a",consumer="mails",topic="orders",partition="0"} 20x600
millrace_consumer_longest_wait_seconds{job="relay",instance="a",consumer="mails",topic="orders",place="inbox"} 60x600
millrace_consumer_lost_records_total{job="relay",instance="a",consumer="mails",topic="orders",partition="0"} 0x600
millrace_consumer_ended_total{job="relay",instance="a",consumer="mails",state="parked",error_class="transient"} 0+3x600
millrace_consumer_ended_total{job="relay",instance="a",consumer="mails",state="dead",error_class="transient"} 0x600
millrace_consumer_payload_mismatches_total{job="relay",instance="a",consumer="mails"} 0x600
millrace_inbox_oldest_seconds{job="relay",instance="a",consumer="mails",state="parked"} 60x600
millrace_inbox_oldest_seconds{job="relay",instance="a",consumer="mails",state="dead"} 86400+15x600
millrace_ledger_balanced{job="relay",instance="a"} 1x600
millrace_ledger_watermark_timestamp_seconds{job="relay",instance="a"} 0x600
millrace_objective_ratio{job="relay",instance="a"} 0.9995x600
millrace_objective_target{job="relay",instance="a"} 0.999x600
millrace_objective_level{job="relay",instance="a"} 0x600
millrace_retention_last_success_timestamp_seconds{job="relay",instance="a"} 0+15x600
millrace_upkeep_events_per_second{job="relay",instance="a",stage="writing"} 100x600
millrace_upkeep_events_per_second{job="relay",instance="a",stage="proving"} 100x600
millrace_upkeep_events_per_second{job="relay",instance="a",stage="deleting"} 0x600
millrace_upkeep_delay_seconds{job="relay",instance="a",stage="proving"} 30000x600
millrace_upkeep_delay_seconds{job="relay",instance="a",stage="deleting"} 0x600
millrace_role_running{job="relay",instance="a",role="reconcile"} 1x600
millrace_group_measured{job="relay",instance="a"} 1x600
millrace_inbox_skipped_events{job="relay",instance="a",consumer="mails",topic="orders",event_type="viewed",routed="false"} 0+5x600
millrace_group_lag{job="relay",instance="a",consumer="mails",topic="orders"} 5x600
millrace_group_missing{job="relay",instance="a",consumer="mails",topic="orders"} 0x600
millrace_group_members{job="relay",instance="a",consumer="mails",topic="orders"} 2x600
millrace_group_committed_offsets{job="relay",instance="a",consumer="mails",topic="orders"} 0+100x600
millrace_group_paused{job="relay",instance="a",consumer="mails",topic="orders"} 0x600
`

	mails     = `,consumer="mails"`
	group     = mails + `,topic="orders"`
	partition = `,consumer="mails",topic="orders",partition="0"`
)

// minutes are so many evaluations.
func minutes(n int) int { return n * int(time.Minute/interval) }

// firing returns the minute at which each alert first fires, up to the limit within. The given series replace the healthy
// series with the same name and labels.
func firing(t *testing.T, within int, series ...string) map[string]int {
	t.Helper()
	first, _ := evaluate(t, within, 0, series...)
	return first
}

// evaluate is firing, followed by some minutes of recovery. It also returns the alerts that are active at the end.
func evaluate(t *testing.T, within, recovery int, series ...string) (first map[string]int, active []string) {
	t.Helper()
	first = map[string]int{}
	rung, active := ring(t, ruleByRule, within, recovery, series)
	for _, r := range slices.Backward(rung) {
		first[r.labels.Get("alertname")] = r.minute
	}
	return first, active
}

// notification is an alert that begins to fire.
type notification struct {
	labels  labels.Labels
	minute  int
	summary string
}

// order is the order of evaluations.
type order bool

const (
	stepByStep order = true  // as a server evaluates
	ruleByRule order = false // much faster, but a rule sees only the results of the rules above it
)

// ring evaluates the rules and stores their results. It returns the notifications, and the alerts that are active at the end.
func ring(t *testing.T, o order, within, recovery int, series []string) (rung []notification, active []string) {
	t.Helper()
	stored, last := load(t, within, recovery, series), minutes(within+recovery)
	query := queryAhead(t, stored, time.Duration(last)*interval)
	if o == stepByStep {
		query = rules.EngineQueryFunc(promqltest.NewTestEngine(t, false, 5*time.Minute, 1_000_000), stored)
	}
	all, before := loadRules(t), map[rules.Rule]promql.Vector{}
	for n := range len(all) * (last + 1) {
		rule, step := all[n/(last+1)], n%(last+1)
		if o == stepByStep {
			rule, step = all[n%len(all)], n/len(all)
		}
		at := time.Unix(0, 0).Add(time.Duration(step) * interval)
		results, err := rule.Eval(context.Background(), 0, at, query, &url.URL{}, 0)
		require.NoError(t, err, rule.Name())
		store(t, stored, at, results, before[rule])
		before[rule] = results
		alert, ok := rule.(*rules.AlertingRule)
		if !ok {
			continue
		}
		for _, a := range alert.ActiveAlerts() {
			if step == last {
				active = append(active, alert.Name())
			}
			if a.State == rules.StateFiring && a.FiredAt.Equal(at) {
				rung = append(rung, notification{a.Labels, step / minutes(1), a.Annotations.Get("summary")})
				require.NotContains(t, a.Annotations.Get("summary"), "error")
				require.NotContains(t, a.Annotations.Get("summary"), "no value")
				require.Contains(t, []string{"page", "ticket"}, a.Labels.Get("severity"))
			}
		}
	}
	return rung, active
}

// store appends a rule's results, and ends the series that it no longer returns.
func store(t *testing.T, to storage.Appendable, at time.Time, results, before promql.Vector) {
	t.Helper()
	if len(results)+len(before) == 0 {
		return
	}
	appender := to.Appender(t.Context())
	for _, old := range before {
		if !slices.ContainsFunc(results, func(s promql.Sample) bool { return labels.Equal(s.Metric, old.Metric) }) {
			old.F = math.Float64frombits(value.StaleNaN)
			results = append(slices.Clip(results), old)
		}
	}
	for _, s := range results {
		_, err := appender.Append(0, s.Metric, at.UnixMilli(), s.F)
		require.NoError(t, err)
	}
	require.NoError(t, appender.Commit())
}

// load stores the healthy series, replaced by the troubled ones for the first minutes. After that, a gauge has its healthy value
// and a counter grows at its healthy rate. Counters and timestamps without a healthy series stay, as they do in a process.
func load(t *testing.T, within, recovery int, troubled []string) storage.Storage {
	t.Helper()
	all := map[string]labels.Labels{}
	parse := func(lines []string) map[string][]parser.SequenceValue {
		series := map[string][]parser.SequenceValue{}
		for _, line := range lines {
			name, values, err := parser.NewParser(parser.Options{}).ParseSeriesDesc(line)
			require.NoError(t, err)
			all[name.String()], series[name.String()] = name, values
		}
		return series
	}
	well, ill := parse(strings.Split(strings.TrimSpace(healthy), "\n")), parse(troubled)
	stored := teststorage.New(t)
	appender := stored.Appender(t.Context())
	for key, name := range all {
		counter, value := strings.Contains(key, `_total"`), 0.0
		for step := range minutes(within+recovery) + 1 {
			switch {
			case ill[key] != nil && step <= minutes(within):
				if step >= len(ill[key]) || ill[key][step].Omitted {
					continue
				}
				value = ill[key][step].Value
			case well[key] == nil:
				if !counter && !strings.Contains(key, "_timestamp_") {
					continue
				}
			case counter && step > 0:
				value += well[key][step].Value - well[key][step-1].Value
			default:
				value = well[key][step].Value
			}
			_, err := appender.Append(0, name, int64(step)*interval.Milliseconds(), value)
			require.NoError(t, err)
		}
	}
	require.NoError(t, appender.Commit())
	return stored
}

// queryAhead answers instant queries from one range query for each expression, which gives the same samples much faster.
func queryAhead(t *testing.T, from storage.Queryable, span time.Duration) rules.QueryFunc {
	t.Helper()
	engine := promqltest.NewTestEngine(t, false, 5*time.Minute, 1_000_000)
	answers := map[string]map[int64]promql.Vector{}
	return func(ctx context.Context, expression string, at time.Time) (promql.Vector, error) {
		if answers[expression] == nil {
			query, err := engine.NewRangeQuery(ctx, from, nil, expression, time.Unix(0, 0), time.Unix(0, 0).Add(span), interval)
			require.NoError(t, err)
			defer query.Close()
			matrix, err := query.Exec(ctx).Matrix()
			require.NoError(t, err)
			byTime := map[int64]promql.Vector{}
			for _, series := range matrix {
				for _, point := range series.Floats {
					byTime[point.T] = append(byTime[point.T], promql.Sample{Metric: series.Metric, T: point.T, F: point.F})
				}
			}
			answers[expression] = byTime
		}
		return answers[expression][at.UnixMilli()], nil
	}
}

func of(metric, values string, more ...string) string {
	return "millrace_" + metric + `{job="relay",instance="a"` + strings.Join(more, "") + "} " + values
}

func TestNothingRingsWhileAllIsWell(t *testing.T) {
	require.Empty(t, firing(t, 140))
}

func TestEachAlertRingsForItsTroubleAndForNothingElse(t *testing.T) {
	tested := map[string]bool{}
	for _, c := range []struct {
		alert  string
		minute int // of the first ring, the trouble beginning at minute 10
		series []string
	}{
		{"MillraceBacklogOld", 15, []string{of("outbox_oldest_pending_seconds", "20x39 400x300")}},
		{"MillraceBacklogGrowing", 40, []string{of("outbox_pending", "0x39 1500+50x300")}},
		{"MillraceBacklogGrowing", 40, []string{of("outbox_pending", "0x39 100000x300"), of("outbox_oldest_pending_seconds", "0x39 0+0.5x300")}}, // too many to be counted
		{"MillraceEventsQuarantined", 11, []string{of("outbox_parked", "0x39 2x300", `,state="quarantined"`)}},
		{"MillraceSkippedEvents", 11, []string{of("inbox_skipped_events", "_x40 40x300", group+`,event_type="paid",routed="true"`)}},
		{"MillraceBreakerOpen", 13, []string{of("consumer_breaker_open", "0x39 1x300", mails)}},
		{"MillraceCallsUnknown", 11, []string{of("inbox_unknown_calls", "_x40 1x300", mails)}},
		{"MillraceTimersOverdue", 15, []string{of("outbox_oldest_timer_seconds", "2x39 400x300", `,state="overdue"`)}},
		{"MillraceSeriesOverdue", 11, []string{of("outbox_series_overdue_seconds", "0x39 600+15x300")}},
		{"MillraceTimersRefused", 15, []string{
			of("outbox_timers", "0x39 1x300", `,state="refused"`), of("outbox_oldest_timer_seconds", "0x39 3600x300", `,state="refused"`),
		}},
		{"MillraceMetricsMissing", 11, []string{of("outbox_timers", "0x39 stale", `,state="refused"`)}},
		{"MillraceTopicHeld", 10, []string{of("outbox_topic_held_seconds", "_x39 0+15x300", `,topic="mails",reason="unavailable"`)}},
		{"MillraceTopicHeld", 10, []string{of("outbox_topic_held_seconds", "_x39 0+15x300", `,topic="mails",reason="stalled"`)}},
		{"MillraceTopicPausedLong", 11, []string{of("outbox_topic_held_seconds", "0x39 86500x300", `,topic="orders",reason="paused"`)}},
		{"MillraceNoLiveRelay", 12, []string{of("outbox_live_relays", "1x39 0x300")}},
		{"MillraceShardsUnowned", 12, []string{of("outbox_unowned_shards", "0x39 3x300")}},
		{"MillraceRelayStuck", 11, []string{of("relay_alive", "1x39 0x300")}},
		{"MillraceTakeoversFlapping", 14, []string{of("relay_takeovers_total", "64x39 64+16x300")}},
		{"MillraceTakeoversFlapping", 11, []string{of("outbox_takeovers_without_progress", "1x39 3x300")}},
		{"MillraceWritesFenced", 10, []string{of("relay_fenced_total", "0x39 5x300")}},
		{"MillraceSweepFoundEvents", 10, []string{of("relay_swept_total", "0x39 1x300")}},
		{"MillraceSweepFoundEvents", 10, []string{of("relay_swept_total", "0x300"), `millrace_relay_swept_total{job="relay",instance="b"} _x39 1x300`}},
		{"MillraceSweepsMissing", 69, []string{of("relay_sweeps_total", "1+0.25x39 11x400")}},
		{"MillraceUnknownOutcomes", 15, []string{of("relay_unknown_outcomes_total", "0x39 0+300x300")}},
		{"MillraceDatabaseUnreachable", 12, []string{of("database_up", "1x39 0x300")}},
		{"MillraceKafkaUnreachable", 12, []string{of("kafka_up", "1x39 0x300")}},
		{"MillraceBrokerUnreachable", 12, []string{
			in("shop", "d", "broker_other", "1x340"), in("shop", "d", "consumer_measured", "1x39 0x300", `,consumer="mails"`),
		}},
		{"MillraceWakeUpLost", 15, []string{of("relay_wake_up_connected", "1x39 0x300")}},
		{"MillraceUnbalanced", 10, []string{of("ledger_balanced", "1x39 0x300")}},
		{"MillraceNotReconciled", 25, []string{of("ledger_watermark_timestamp_seconds", "0x39 -21500x300")}},
		{"MillraceObjectiveMissed", 10, []string{of("objective_ratio", "0.9995x39 0.99x300")}},
		{"MillracePublishingLate", 11, []string{of("objective_level", "0x39 1x300")}},
		{"MillracePublishingOverdue", 10, []string{of("objective_level", "0x39 2x300")}},
		{"MillraceRetentionStale", 60, []string{of("retention_last_success_timestamp_seconds", "-90000x400")}},
		{"MillraceUpkeepBehind", 60, []string{of("upkeep_delay_seconds", "30000x400", `,stage="deleting"`)}},
		{"MillraceUpkeepBehind", 60, []string{of("upkeep_events_per_second", "80x400", `,stage="proving"`)}},
		{"MillraceClockWrong", 15, []string{of("relay_clock_offset_seconds", "0x39 -6x300")}},
		{"MillraceRetentionStale", 60, []string{of("retention_last_success_timestamp_seconds", "-90000x400")}},
		{"MillraceClockWrong", 15, []string{of("relay_clock_offset_seconds", "0x39 6x300")}},
		{"MillraceMetricsMissing", 11, []string{of("outbox_pending", "0x39 stale")}},
		{"MillraceMetricsMissing", 11, []string{of("outbox_held_topics", "0x39 stale")}},
		{"MillraceMetricsMissing", 11, []string{of("inbox_measured", "1x39 0x300")}},
		{"MillraceMetricsMissing", 11, []string{of("consumer_measured", "1x39 0x300", `,consumer="mails"`)}},
		{"MillracePartitionStalled", 10, []string{of("consumer_stalled_seconds", "0x39 0+15x300", partition)}},
		{"MillraceConsumersUnwatched", 20, []string{of("group_measured", "1x39 0x300")}},
		{"MillraceGroupMissing", 20, []string{of("group_missing", "0x39 1x300", group)}},
		{"MillraceConsumerDown", 11, []string{of("group_members", "2x39 0x300", group), of("group_committed_offsets", "0+100x39 3900x300", group)}},
		{"MillraceConsumerAbsent", 20, []string{of("group_members", "2x39 0x300", group), of("group_lag", "0x340", group)}},
		{"MillraceConsumerStuck", 16, []string{of("group_committed_offsets", "0+100x39 3900x300", group)}},
		{"MillraceConsumerPausedLong", 71, []string{of("inbox_paused_seconds", "_x39 0+15x300", mails)}},
		{"MillraceConsumerNotJoining", 15, []string{of("consumer_joining_seconds", "0x39 0+15x300", group)}},
		{"MillraceForeignOffset", 11, []string{of("consumer_foreign_offset", "_x39 1x300", partition)}},
		{"MillraceRoleMissing", 15, []string{of("role_running", "1x39 stale", `,role="reconcile"`)}},
		{"MillraceUnbalanced", 10, []string{of("ledger_balanced", "1x39 stale"), of("upkeep_balanced", "1x39 0x300")}},
		{"MillraceNotReconciled", 25, []string{
			of("ledger_watermark_timestamp_seconds", "0x39 stale"), of("upkeep_last_success_timestamp_seconds", "_x39 -21500x260 4500", `,role="reconcile"`),
		}},
		{"MillraceRetentionStale", 60, []string{
			of("retention_last_success_timestamp_seconds", "stale"), of("upkeep_last_success_timestamp_seconds", "-90000x400", `,role="retention"`),
		}},
		{"MillraceConsumerOld", 15, []string{of("consumer_oldest_unfinished_seconds", "20x39 400x300", partition)}},
		{"MillraceConsumerLagGrowing", 40, []string{of("consumer_lag", "0x39 1500+50x300", partition)}},
		{"MillraceRecordsLost", 10, []string{of("consumer_lost_records_total", "0x39 5x300", partition)}},
		{"MillraceRecordsLost", 10, []string{of("consumer_lost_records_total", "_x39 5x300", `,consumer="mails",topic="mails",partition="0"`)}},
		{"MillraceEventCrashesConsumer", 10, []string{of("consumer_crashing_event_timestamp_seconds", "_x40 600x300", `,consumer="mails",event_id="e-1"`)}},
		{"MillraceDeadLettersGrowing", 10, []string{of("consumer_ended_total", "0x39 1x300", `,consumer="mails",state="dead",error_class="transient"`)}},
		{"MillraceDeadLettersGrowing", 10, []string{of("consumer_ended_total", "_x39 1x300", `,consumer="mails",state="dead",error_class="panic"`)}},
		{"MillraceLongWait", 15, []string{of("consumer_longest_wait_seconds", "20x39 700x300", group, `,place="inbox"`)}},
		{"MillraceConsumerOld", 15, []string{
			of("consumer_gate_waiting", "16x340", mails), of("consumer_oldest_unfinished_seconds", "400x39 3700x300", partition),
		}},
		{"MillraceParkedOld", 15, []string{of("inbox_oldest_seconds", "0x39 3700x300", `,consumer="mails",state="parked"`)}},
		{"MillraceParkedOld", 15, []string{of("inbox_oldest_seconds", "0x39 3700x300", `,consumer="mails",state="blocked"`)}},
		{"MillracePayloadMismatch", 10, []string{of("consumer_payload_mismatches_total", "0x39 1x300", `,consumer="mails"`)}},
		{"MillracePayloadMismatch", 10, []string{of("consumer_payload_mismatches_total", "_x39 1x300", `,consumer="bills"`)}},
	} {
		tested[c.alert] = true
		got, active := evaluate(t, 75, 20, c.series...)
		require.Empty(t, active, "%s has not resolved 20 minutes after its trouble", c.alert)
		require.Contains(t, got, c.alert)
		require.InDelta(t, c.minute, got[c.alert], 1, c.alert)
		require.Len(t, got, 1, c.alert)
	}
	for _, name := range names(t) {
		require.True(t, tested[name], "no test for %s", name)
	}
}

// With the last relay its metrics go.
func TestNoRelayAtAllRings(t *testing.T) {
	var gone []string
	for line := range strings.Lines(healthy) {
		if name, _, ok := strings.Cut(strings.TrimSpace(line), " "); ok {
			gone = append(gone, name+" 1x39")
		}
	}
	got := firing(t, 30, gone...)
	require.Equal(t, 16, got["MillraceNoLiveRelay"]) // 5 minutes after the last sample, and 2
}

// One slow second, a deployment or a paused topic must not fire an alert.
func TestBriefTroubleRingsForNobody(t *testing.T) {
	for _, line := range []string{
		of("outbox_oldest_pending_seconds", "20x39 400x8 20x300"), of("outbox_unowned_shards", "0x39 64x6 0x300"),
		of("database_up", "1x39 0x6 1x300"), of("kafka_up", "1x39 0x6 1x300"), of("relay_wake_up_connected", "1x39 0x16 1x300"),
		of("relay_takeovers_total", "0x39 64x300"), of("outbox_pending", "0x39 50000+10x20 0x300"),
		of("consumer_oldest_unfinished_seconds", "20x39 400x8 20x300", partition), of("consumer_lag", "0x39 50000+10x20 0x300", partition),
	} {
		require.Empty(t, firing(t, 60, line), line)
	}
}

func loadRules(t *testing.T) []rules.Rule {
	t.Helper()
	manager := rules.NewManager(&rules.ManagerOptions{Logger: slog.New(slog.DiscardHandler), Parser: parser.NewParser(parser.Options{})})
	groups, errs := manager.LoadGroups(interval, labels.EmptyLabels(), "", nil, false, "millrace.rules.yml")
	require.Empty(t, errs)
	require.Len(t, groups, 1)
	all := slices.Collect(maps.Values(groups))[0].Rules()
	for _, rule := range all {
		if alert, ok := rule.(*rules.AlertingRule); ok {
			alert.SetRestored(true) // otherwise it does not return the series ALERTS
		}
	}
	return all
}

func names(t *testing.T) (names []string) {
	t.Helper()
	for _, rule := range loadRules(t) {
		if _, ok := rule.(*rules.AlertingRule); ok {
			names = append(names, rule.Name())
		}
	}
	return names
}
