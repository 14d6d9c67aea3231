package prometheus_test

import (
	"fmt"
	"strings"
	"testing"
	"time"

	"github.com/prometheus/prometheus/model/labels"
	"github.com/prometheus/prometheus/promql"
	"github.com/prometheus/prometheus/promql/promqltest"
	"github.com/prometheus/prometheus/rules"
	"github.com/prometheus/prometheus/util/teststorage"
	"github.com/stretchr/testify/require"
)

// in is a series of another job or instance than the healthy ones.
func in(job, instance, metric, values string, more ...string) string {
	return fmt.Sprintf(`millrace_%s{job=%q,instance=%q%s} %s`, metric, job, instance, strings.Join(more, ""), values)
}

// lateEvents are the symptoms of anything that stops sending from minute 1 to minute 13. The backlog then drains for three minutes.
var lateEvents = []string{
	of("outbox_oldest_pending_seconds", "0x3 0+15x60 0x30"), of("objective_level", "0x23 1x30 2x10 0x30"),
	in("upkeep", "c", "objective_level", "0x23 1x30 2x10 0x30"),
}

// stalled are the symptoms of a consumer in a job of its own that cannot work in that time.
var stalled = []string{
	in("service", "d", "consumer_stalled_seconds", "0x3 0+15x50 0x40", partition),
	in("service", "d", "consumer_stalled_seconds", "0x3 0+15x50 0x40", group, `,partition="1"`),
	in("service", "d", "consumer_oldest_unfinished_seconds", "0x3 0+15x50 0x40", partition),
	of("group_committed_offsets", "0+100x3 300x50 400+100x40", group),
}

func TestOneCauseNotifiesOnce(t *testing.T) {
	const away, always = "1x3 0x47 1x50", "1x100"
	held := func(topic string) string {
		return of("outbox_topic_held_seconds", "_x4 0+15x50 stale", `,reason="stalled",topic="`+topic+`"`)
	}
	service := in("service", "d", "consumer_measured", always, mails)
	gated := in("service", "d", "consumer_gate_waiting", "0x3 16x50 0x40", mails)
	alone := []string{
		of("kafka_up", "stale"), of("broker_postgres", always), in("upkeep", "c", "broker_postgres", always),
	}
	for name, c := range map[string]struct {
		series [][]string
		want   []string
	}{
		"Kafka is away": {[][]string{lateEvents, stalled, {
			of("kafka_up", away), in("relay", "b", "kafka_up", away), in("relay", "b", "relay_alive", always), in("upkeep", "c", "kafka_up", away),
			in("service", "d", "consumer_measured", away, mails), of("group_measured", away), held("orders"), held("mails"),
			of("relay_unknown_outcomes_total", "0x3 0+1500x47 70500x50"), in("service", "d", "consumer_joining_seconds", "0x3 0+15x50 0x40", group),
		}}, []string{"MillraceKafkaUnreachable relay"}},
		"PostgreSQL is away": {[][]string{stalled, {
			of("database_up", away), in("relay", "b", "database_up", away), of("inbox_measured", away), of("relay_wake_up_connected", away),
			of("group_measured", away), of("outbox_oldest_pending_seconds", "0x3 stale _x47 800x10 0x40"), service,
		}}, []string{"MillraceDatabaseUnreachable relay"}},
		"PostgreSQL alone is away": {[][]string{stalled, alone, {
			of("database_up", away), of("inbox_measured", away), of("consumer_measured", away, mails), of("group_measured", away),
			service, in("upkeep", "c", "group_measured", away),
		}}, []string{"MillraceDatabaseUnreachable relay"}},
		"a consumer on PostgreSQL alone is dead": {[][]string{alone, {
			of("group_members", away, group), stalled[3], in("upkeep", "c", "group_members", away, group), in("upkeep", "c", "group_lag", "5x100", group),
		}}, []string{"MillraceConsumerDown relay"}},
		"a topic is held": {[][]string{lateEvents, {held("orders")}}, []string{"MillraceTopicHeld relay"}},
		"no relay has a lease": {
			[][]string{lateEvents, {of("outbox_live_relays", away), of("outbox_unowned_shards", "0x3 64x47 0x50")}},
			[]string{"MillraceNoLiveRelay relay"},
		},
		"one of two jobs loses its relay": {[][]string{{in("other", "e", "relay_alive", "1x3 stale")}}, []string{"MillraceNoLiveRelay other"}},
		"another installation's outage hides nothing": {
			[][]string{{in("other", "e", "relay_alive", always), in("other", "e", "kafka_up", away), held("orders")}},
			[]string{"MillraceTopicHeld relay", "MillraceKafkaUnreachable other"},
		},
		"a flapping broker hides nothing": {
			[][]string{{of("kafka_up", strings.Repeat("1 1 0 ", 30)), lateEvents[0]}}, []string{"MillraceBacklogOld relay"},
		},
		"a handler hangs":      {[][]string{stalled, {service}}, []string{"MillracePartitionStalled service"}},
		"a consumer is paused": {[][]string{stalled, {service, of("inbox_paused_seconds", "_x4 0+15x47 stale", mails)}}, nil},
		"a rate limit is low":  {[][]string{stalled[2:], {service, gated}}, nil},
		"a provider is down": {
			[][]string{stalled[2:], {service, gated, in("service", "d", "consumer_breaker_open", "0x3 1x50 0x40", mails)}}, []string{"MillraceBreakerOpen service"},
		},
		"two jobs see a dead consumer": {[][]string{{
			of("group_members", away, group), stalled[3], in("upkeep", "c", "kafka_up", always),
			in("upkeep", "c", "group_members", away, group), in("upkeep", "c", "group_lag", "5x100", group),
		}}, []string{"MillraceConsumerDown relay"}},
	} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			var series, got []string
			for _, some := range c.series {
				series = append(series, some...)
			}
			rung, _ := ring(t, stepByStep, 20, 0, series)
			for _, r := range rung {
				got = append(got, r.labels.Get("alertname")+" "+r.labels.Get("job"))
			}
			require.Equal(t, c.want, got)
		})
	}
}

func TestUpkeepThatNeverFinishedCountsFromItsStart(t *testing.T) {
	installed, stored := time.Date(2026, 1, 1, 0, 0, 0, 0, time.UTC), teststorage.New(t)
	for hour := range 25 {
		store(t, stored, installed.Add(time.Duration(hour)*time.Hour), promql.Vector{
			{Metric: labels.FromStrings("__name__", "millrace_retention_last_success_timestamp_seconds", "job", "relay")},
			{Metric: labels.FromStrings("__name__", "millrace_ledger_watermark_timestamp_seconds", "job", "relay")},
		}, nil)
	}
	instant := rules.EngineQueryFunc(promqltest.NewTestEngine(t, false, 5*time.Minute, 1_000_000), stored)
	query := func(rule rules.Rule, hours int) promql.Vector {
		results, err := instant(t.Context(), rule.Query().String(), installed.Add(time.Duration(hours)*time.Hour))
		require.NoError(t, err)
		return results
	}
	for _, rule := range loadRules(t) {
		if hours, ok := map[string]int{"MillraceNotReconciled": 6, "MillraceRetentionStale": 24}[rule.Name()]; ok {
			require.Empty(t, query(rule, hours-1), "%s is pending on a fresh installation", rule.Name())
			require.Len(t, query(rule, hours), 1, rule.Name())
			require.EqualValues(t, hours*3600, query(rule, hours)[0].F, rule.Name())
		}
	}
}

func TestOneAlertNamesTheTopicsThatARunningConsumerHasDropped(t *testing.T) {
	const within = 15 // minutes
	for lag, want := range map[string]struct{ alert, severity, summary string }{
		"4x100": {"MillraceConsumerDown", "page", "No process of consumer mails reads refunds, returns, and 8 records wait for it."},
		"0x100": {"MillraceConsumerAbsent", "ticket", "No process of consumer mails reads refunds, returns; no record waits for it yet."},
	} {
		var series []string
		for _, topic := range []string{"returns", "refunds"} {
			dropped := mails + `,topic="` + topic + `"`
			series = append(series, of("group_members", "0x100", dropped), of("group_lag", lag, dropped))
		}
		rung, _ := ring(t, ruleByRule, within, 0, series)
		require.Len(t, rung, 1)
		require.Equal(t, want.summary, rung[0].summary)
		require.Equal(t, map[string]string{"alertname": want.alert, "severity": want.severity, "job": "relay", "consumer": "mails"}, rung[0].labels.Map())
	}
}
