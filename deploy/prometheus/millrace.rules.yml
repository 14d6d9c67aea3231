# Alerts on what relays and consumers export: see docs/reference/metrics.md for the metrics and docs/production/alerts.md for what to do.
#
# severity "page": events do not get to the broker or to a consumer, or got there out of order: somebody has to act now. "ticket": in working hours.
# Rules count for each scrape job; give relays of different databases different jobs.
#
# One cause pages once: the alerts for its symptoms are silent while the cause has an alert, and for five minutes after that.
# The recording rules below name the causes. Keep them in one group with the alerts, and before them.
groups:
  - name: millrace
    rules:
      # A job without a relay has consumers or upkeep only. It shares the causes of the other jobs.
      - record: millrace:without_relay
        expr: |
          group by (job) (millrace_consumer_measured or millrace_objective_level or millrace_kafka_up or millrace_broker_postgres)
            unless on (job) millrace_relay_alive

      # One relay that is cut off blocks its shards. Other processes count only if they all agree.
      - record: millrace:kafka_away
        expr: |
          min by (job) (millrace_kafka_up and millrace_relay_alive) == 0
            or max by (job) (millrace_kafka_up) == 0
            or max by (job) (millrace_consumer_measured) == 0 unless on (job) (millrace_kafka_up or millrace_broker_postgres)

      # 2 = the broker or PostgreSQL has paged, 1 = it may soon. Only quick alerts yield to 1, so that a flapping service cannot silence all.
      - record: millrace:own_outage
        expr: |
          2 * group by (job) (last_over_time(ALERTS{alertname=~"Millrace(Kafka|Broker|Database)Unreachable", alertstate="firing"}[5m]))
            or group by (job) (last_over_time(ALERTS{alertname=~"Millrace(Kafka|Broker|Database)Unreachable"}[1m]))
      - record: millrace:outage
        expr: millrace:without_relay * on () group_left () max(millrace:own_outage) or millrace:own_outage

      # Somebody has been told why events are not sent.
      - record: millrace:own_paged
        expr: |
          group by (job) (millrace:outage == 2 or last_over_time(
            ALERTS{alertname=~"Millrace(NoLiveRelay|RelayStuck|ShardsUnowned|TakeoversFlapping|TopicHeld)", alertstate="firing"}[5m]))
      - record: millrace:paged
        expr: millrace:own_paged or millrace:without_relay and on () millrace:own_paged

      # A consumer that an operator has paused, or has just resumed.
      - record: millrace:own_paused
        expr: group by (job, consumer) (last_over_time(millrace_inbox_paused_seconds[2m]) or max_over_time(millrace_group_paused[2m]) == 1)
      - record: millrace:paused
        expr: |
          millrace:own_paused
            or group by (job, consumer) (millrace_consumer_measured) and on (job) millrace:without_relay and on (consumer) millrace:own_paused

      # A consumer whose events wait on purpose, for its rate limit or a circuit breaker.
      # That excuses a record for an hour. An open breaker excuses it for longer, because the breaker has paged.
      - record: millrace:gated
        expr: |
          group by (job, consumer) (max_over_time(millrace_consumer_gate_waiting[2m]) > 0)
            unless on (job, consumer) (max_over_time(millrace_consumer_oldest_unfinished_seconds[2m]) > 3600
              unless on (job, consumer) ALERTS{alertname="MillraceBreakerOpen", alertstate="firing"})

      # A consumer's lag as other processes see it. If several jobs watch a consumer, those with a relay speak for it.
      - record: millrace:group_lag
        expr: |
          max by (job, consumer, topic) (last_over_time(millrace_group_lag[1m])) unless on (job) millrace:without_relay
            or on (consumer, topic) max by (job, consumer, topic) (last_over_time(millrace_group_lag[1m]))

      - alert: MillraceBacklogOld
        expr: |
          max by (job) (millrace_outbox_oldest_pending_seconds) > 300
            unless on (job) millrace:paged
            unless on (job) ALERTS{alertname=~"MillracePublishing(Late|Overdue)", alertstate="firing"}
        for: 5m
        labels: {severity: page}
        annotations:
          summary: The oldest unsent event of {{ $labels.job }} is {{ humanizeDuration $value }} old.
          runbook_url: https://github.com/millrace-go/millrace/blob/main/docs/production/alerts.md#millracebacklogold

      # At most 100,000 events are counted. In a larger backlog, only the age of the oldest event grows.
      - alert: MillraceBacklogGrowing
        expr: |
          max by (job) (min_over_time(millrace_outbox_pending[15m])) > 1000
            and (max by (job) (deriv(millrace_outbox_pending[15m])) > 0
              or max by (job) (deriv(millrace_outbox_oldest_pending_seconds[15m])) > 0.01
                and max by (job) (min_over_time(millrace_outbox_pending[15m])) >= 10000)
            unless on (job) millrace:paged
        for: 15m
        labels: {severity: ticket}
        annotations:
          summary: At least {{ $value }} events of {{ $labels.job }} wait, and they become more.
          runbook_url: https://github.com/millrace-go/millrace/blob/main/docs/production/alerts.md#millracebackloggrowing

      - alert: MillraceEventsQuarantined
        expr: max by (job) (millrace_outbox_parked{state="quarantined"}) > 0
        for: 1m
        labels: {severity: ticket}
        annotations:
          summary: "{{ $value }} events of {{ $labels.job }} were refused too often and wait for a person, and others behind them."
          runbook_url: https://github.com/millrace-go/millrace/blob/main/docs/production/alerts.md#millraceeventsquarantined

      - alert: MillraceTimersOverdue
        expr: |
          max by (job) (millrace_outbox_oldest_timer_seconds{state="overdue"}) > 300
            unless on (job) millrace:paged
        for: 5m
        labels: {severity: page}
        annotations:
          summary: A timer of {{ $labels.job }} should have fired {{ humanizeDuration $value }} ago.
          runbook_url: https://github.com/millrace-go/millrace/blob/main/docs/production/alerts.md#millracetimersoverdue

      - alert: MillraceTimersRefused
        expr: max by (job) (millrace_outbox_timers{state="refused"}) > 0
        for: 5m
        labels: {severity: ticket}
        annotations:
          summary: The outbox of {{ $labels.job }} refuses the events of {{ $value }} timers.
          runbook_url: https://github.com/millrace-go/millrace/blob/main/docs/production/alerts.md#millracetimersrefused

      - alert: MillraceSeriesOverdue
        expr: |
          max by (job) (millrace_outbox_series_overdue_seconds) > 0
            unless on (job) millrace:outage == 2
        for: 1m
        labels: {severity: ticket}
        annotations:
          summary: A series of {{ $labels.job }} should have ticked {{ humanizeDuration $value }} ago.
          runbook_url: https://github.com/millrace-go/millrace/blob/main/docs/production/alerts.md#millraceseriesoverdue

      - alert: MillraceTopicHeld
        expr: |
          max by (job, topic, reason) (millrace_outbox_topic_held_seconds{reason!="paused"}) >= 45
            unless on (job) millrace:outage
        for: 15s
        labels: {severity: page}
        annotations:
          summary: Nothing has been sent to topic {{ $labels.topic }} for {{ humanizeDuration $value }}; it is {{ $labels.reason }}.
          runbook_url: https://github.com/millrace-go/millrace/blob/main/docs/production/alerts.md#millracetopicheld

      - alert: MillraceTopicPausedLong
        expr: max by (job, topic) (millrace_outbox_topic_held_seconds{reason="paused"}) > 86400
        for: 1m
        labels: {severity: ticket}
        annotations:
          summary: Topic {{ $labels.topic }} has been paused for {{ humanizeDuration $value }}.
          runbook_url: https://github.com/millrace-go/millrace/blob/main/docs/production/alerts.md#millracetopicpausedlong

      # A relay's metrics end with it, so the rule remembers for a day which jobs had one.
      - alert: MillraceNoLiveRelay
        expr: |
          (max by (job) (millrace_outbox_live_relays) == 0
            or group by (job) (last_over_time(millrace_relay_alive[1d])) unless on (job) millrace_relay_alive
            or absent(last_over_time(millrace_relay_alive[1d])))
            unless on (job) ALERTS{alertname="MillraceRelayStuck", alertstate="firing"}
        for: 2m
        labels: {severity: page}
        annotations:
          summary: No relay{{ with $labels.job }} of {{ . }}{{ end }} works; events are written and stay where they are.
          runbook_url: https://github.com/millrace-go/millrace/blob/main/docs/production/alerts.md#millracenoliverelay

      - alert: MillraceShardsUnowned
        expr: |
          min by (job) (millrace_outbox_unowned_shards) > 0
            unless max by (job) (millrace_outbox_live_relays) == 0
            unless on (job) ALERTS{alertname=~"Millrace(RelayStuck|TakeoversFlapping)", alertstate="firing"}
            unless on (job) millrace:outage == 2
        for: 2m
        labels: {severity: page}
        annotations:
          summary: Nobody relays {{ $value }} shards of {{ $labels.job }}.
          runbook_url: https://github.com/millrace-go/millrace/blob/main/docs/production/alerts.md#millraceshardsunowned

      - alert: MillraceRelayStuck
        expr: millrace_relay_alive == 0
        for: 1m
        labels: {severity: page}
        annotations:
          summary: The loop of relay {{ $labels.instance }} does not move.
          runbook_url: https://github.com/millrace-go/millrace/blob/main/docs/production/alerts.md#millracerelaystuck

      # After a restart the process's own count begins anew; the database remembers.
      - alert: MillraceTakeoversFlapping
        expr: |
          (sum by (job) (increase(millrace_relay_takeovers_total[15m])) > 2 * max by (job) (millrace_outbox_shards)
            or max by (job) (millrace_outbox_takeovers_without_progress) >= 3)
            unless on (job) last_over_time(ALERTS{alertname=~"Millrace(Kafka|Broker|Database)Unreachable", alertstate="firing"}[20m])
            unless on (job) millrace:outage
        for: 1m
        labels: {severity: page}
        annotations:
          summary: Shards of {{ $labels.job }} are taken over again and again.
          runbook_url: https://github.com/millrace-go/millrace/blob/main/docs/production/alerts.md#millracetakeoversflapping

      - alert: MillraceWritesFenced
        expr: sum by (job) (increase(millrace_relay_fenced_total[15m])) > 0
        labels: {severity: ticket}
        annotations:
          summary: A relay of {{ $labels.job }} worked on after its lease was lost; some events were sent twice.
          runbook_url: https://github.com/millrace-go/millrace/blob/main/docs/production/alerts.md#millracewritesfenced

      # A sweep can come before the first scrape: then there is a count and no increase.
      - alert: MillraceSweepFoundEvents
        expr: |
          sum by (job) (increase(millrace_relay_swept_total[1h])) > 0
            or sum by (job) (millrace_relay_swept_total > 0 unless millrace_relay_swept_total offset 1h)
        labels: {severity: page}
        annotations:
          summary: A relay of {{ $labels.job }} had overlooked events; they were sent late and out of order.
          runbook_url: https://github.com/millrace-go/millrace/blob/main/docs/production/alerts.md#millracesweepfoundevents

      - alert: MillraceSweepsMissing
        expr: increase(millrace_relay_sweeps_total[30m]) == 0 and millrace_relay_shards > 0
        for: 30m
        labels: {severity: ticket}
        annotations:
          summary: Relay {{ $labels.instance }} has not looked for overlooked events for an hour.
          runbook_url: https://github.com/millrace-go/millrace/blob/main/docs/production/alerts.md#millracesweepsmissing

      - alert: MillraceUnknownOutcomes
        expr: |
          sum by (job) (rate(millrace_relay_unknown_outcomes_total[5m]))
            / sum by (job) (rate(millrace_relay_publish_attempts_total[5m])) > 0.01
            unless on (job) millrace:outage == 2
        for: 5m
        labels: {severity: ticket}
        annotations:
          summary: Of {{ humanizePercentage $value }} of the events that {{ $labels.job }} sends nobody can tell whether they arrived; they are sent again.
          runbook_url: https://github.com/millrace-go/millrace/blob/main/docs/production/alerts.md#millraceunknownoutcomes

      - alert: MillraceDatabaseUnreachable
        expr: count by (job) (millrace_database_up == 0)
        for: 2m
        labels: {severity: page}
        annotations:
          summary: Relays of {{ $labels.job }} do not reach PostgreSQL.
          runbook_url: https://github.com/millrace-go/millrace/blob/main/docs/production/alerts.md#millracedatabaseunreachable

      - alert: MillraceKafkaUnreachable
        expr: |
          millrace:kafka_away
            unless (millrace:without_relay and on () (millrace:kafka_away unless millrace:without_relay))
            unless on (job) millrace_broker_other
        for: 2m
        labels: {severity: page}
        annotations:
          summary: Processes of {{ $labels.job }} do not reach Kafka; events wait safely in the outbox.
          runbook_url: https://github.com/millrace-go/millrace/blob/main/docs/production/alerts.md#millracekafkaunreachable

      - alert: MillraceBrokerUnreachable
        expr: |
          (millrace:kafka_away and on (job) millrace_broker_other)
            unless (millrace:without_relay and on () (millrace:kafka_away unless millrace:without_relay))
        for: 2m
        labels: {severity: page}
        annotations:
          summary: No consumer of {{ $labels.job }} can subscribe at the broker.
          runbook_url: https://github.com/millrace-go/millrace/blob/main/docs/production/alerts.md#millracebrokerunreachable

      - alert: MillraceWakeUpLost
        expr: |
          millrace_relay_wake_up_connected == 0
            unless on (job) millrace:outage == 2
        for: 5m
        labels: {severity: ticket}
        annotations:
          summary: Relay {{ $labels.instance }} is not told of new events and polls.
          runbook_url: https://github.com/millrace-go/millrace/blob/main/docs/production/alerts.md#millracewakeuplost

      - alert: MillraceClockWrong
        expr: abs(millrace_relay_clock_offset_seconds) > 5
        for: 5m
        labels: {severity: ticket}
        annotations:
          summary: The clock of relay {{ $labels.instance }} and that of its database are {{ humanizeDuration $value }} apart.
          runbook_url: https://github.com/millrace-go/millrace/blob/main/docs/production/alerts.md#millraceclockwrong

      # A scrape omits what it could not measure, and the alerts on those metrics then stay silent.
      - alert: MillraceMetricsMissing
        expr: |
          ((max by (job) (millrace_database_up) == 1 unless (
              count by (job) (millrace_outbox_pending) and count by (job) (millrace_outbox_oldest_pending_seconds)
              and count by (job) (millrace_outbox_parked) and count by (job) (millrace_outbox_held_topics)
              and count by (job) (millrace_outbox_live_relays) and count by (job) (millrace_outbox_timers)))
            or (max by (job) (millrace_inbox_measured) == 0 unless max by (job) (millrace_database_up) == 0)
            or (min by (job) (millrace_consumer_measured) == 0 unless millrace:kafka_away))
            unless on (job) millrace:outage
        for: 90s
        labels: {severity: page}
        annotations:
          summary: Some metrics of {{ $labels.job }} cannot be measured, so their alerts cannot fire.
          runbook_url: https://github.com/millrace-go/millrace/blob/main/docs/production/alerts.md#millracemetricsmissing

      - alert: MillraceConsumersUnwatched
        expr: max by (job) (millrace_group_measured) == 0 unless on (job) millrace:outage == 2
        for: 10m
        labels: {severity: ticket}
        annotations:
          summary: The lag and members of consumers of {{ $labels.job }} cannot be read, so a dead consumer may wake nobody.
          runbook_url: https://github.com/millrace-go/millrace/blob/main/docs/production/alerts.md#millraceconsumersunwatched

      - alert: MillraceGroupMissing
        expr: max by (job, consumer) (millrace_group_missing) == 1
        for: 10m
        labels: {severity: ticket}
        annotations:
          summary: Kafka has no group for consumer {{ $labels.consumer }}, so no alert sees its lag.
          runbook_url: https://github.com/millrace-go/millrace/blob/main/docs/production/alerts.md#millracegroupmissing

      # The summary asks for the topics. As a label, they would make one stopped consumer page once for each topic.
      - alert: MillraceConsumerDown
        expr: |
          sum by (job, consumer) (millrace:group_lag and max by (job, consumer, topic) (max_over_time(millrace_group_members[1m])) == 0) > 0
            unless on (job, consumer) millrace:paused
            unless on (job) millrace:outage == 2
        for: 1m
        labels: {severity: page}
        annotations:
          summary: >-
            No process of consumer {{ $labels.consumer }} reads
            {{- range $n, $t := printf "max by (topic) (max_over_time(millrace_group_members{job=%q,consumer=%q}[1m])) == 0" $labels.job $labels.consumer | query | sortByLabel "topic" }}
            {{- if $n }},{{ end }} {{ $t | label "topic" }}{{ else }} its topic{{ end }}, and {{ $value }} records wait for it.
          runbook_url: https://github.com/millrace-go/millrace/blob/main/docs/production/alerts.md#millraceconsumerdown

      - alert: MillraceConsumerAbsent
        expr: |
          sum by (job, consumer) (millrace:group_lag and max by (job, consumer, topic) (max_over_time(millrace_group_members[1m])) == 0) == 0
            unless on (job, consumer) millrace:paused
            unless on (job) millrace:outage == 2
        for: 10m
        labels: {severity: ticket}
        annotations:
          summary: >-
            No process of consumer {{ $labels.consumer }} reads
            {{- range $n, $t := printf "max by (topic) (max_over_time(millrace_group_members{job=%q,consumer=%q}[1m])) == 0" $labels.job $labels.consumer | query | sortByLabel "topic" }}
            {{- if $n }},{{ end }} {{ $t | label "topic" }}{{ else }} its topic{{ end }}; no record waits for it yet.
          runbook_url: https://github.com/millrace-go/millrace/blob/main/docs/production/alerts.md#millraceconsumerabsent

      # This needs no metrics of the consumer, which may hang, restart all the time, or not be scraped.
      - alert: MillraceConsumerStuck
        expr: |
          sum by (job, consumer) (millrace:group_lag and max by (job, consumer, topic) (changes(millrace_group_committed_offsets[2m])) == 0) > 0
            unless on (consumer) ALERTS{alertname=~"Millrace(ConsumerDown|PartitionStalled|ConsumerOld)", alertstate="firing"}
            unless on (consumer) millrace:gated
            unless on (job, consumer) millrace:paused
            unless on (job) millrace:outage == 2
        for: 5m
        labels: {severity: page}
        annotations:
          summary: Consumer {{ $labels.consumer }} commits nothing, and {{ $value }} records wait for it.
          runbook_url: https://github.com/millrace-go/millrace/blob/main/docs/production/alerts.md#millraceconsumerstuck

      - alert: MillraceConsumerPausedLong
        expr: max by (job, consumer) (millrace_inbox_paused_seconds) > 3600
        for: 1m
        labels: {severity: ticket}
        annotations:
          summary: Consumer {{ $labels.consumer }} has been paused for {{ humanizeDuration $value }}.
          runbook_url: https://github.com/millrace-go/millrace/blob/main/docs/production/alerts.md#millraceconsumerpausedlong

      - alert: MillraceConsumerNotJoining
        expr: |
          max by (job, consumer) (millrace_consumer_joining_seconds) > 120
            unless on (consumer) ALERTS{alertname=~"MillraceConsumer(Down|Stuck)", alertstate="firing"}
            unless on (job) millrace:outage == 2
        for: 3m
        labels: {severity: ticket}
        annotations:
          summary: A process of consumer {{ $labels.consumer }} has waited to join its group for {{ humanizeDuration $value }}.
          runbook_url: https://github.com/millrace-go/millrace/blob/main/docs/production/alerts.md#millraceconsumernotjoining

      - alert: MillraceForeignOffset
        expr: max by (job, consumer, topic) (millrace_consumer_foreign_offset) == 1
        for: 1m
        labels: {severity: ticket}
        annotations:
          summary: Consumer {{ $labels.consumer }} found another database's offset in {{ $labels.topic }}, so its own database may miss records.
          runbook_url: https://github.com/millrace-go/millrace/blob/main/docs/production/alerts.md#millraceforeignoffset

      - alert: MillracePartitionStalled
        expr: |
          max by (job, consumer, topic) (millrace_consumer_stalled_seconds) > 55
            unless on (job, consumer) millrace:paused
            unless on (job) millrace:outage
        for: 15s
        labels: {severity: page}
        annotations:
          summary: Consumer {{ $labels.consumer }} has not advanced in some or all of {{ $labels.topic }} for {{ humanizeDuration $value }}.
          runbook_url: https://github.com/millrace-go/millrace/blob/main/docs/production/alerts.md#millracepartitionstalled

      - alert: MillraceConsumerOld
        expr: |
          max by (job, consumer, topic) (millrace_consumer_oldest_unfinished_seconds) > 300
            unless on (job, consumer, topic) ALERTS{alertname="MillracePartitionStalled", alertstate="firing"}
            unless on (job, consumer) millrace:gated
            unless on (job, consumer) millrace:paused
            unless on (job) millrace:outage == 2
        for: 5m
        labels: {severity: page}
        annotations:
          summary: Consumer {{ $labels.consumer }} has an unfinished record of {{ $labels.topic }} that is {{ humanizeDuration $value }} old.
          runbook_url: https://github.com/millrace-go/millrace/blob/main/docs/production/alerts.md#millraceconsumerold

      # This counts each place in which an event can wait. No rate limit excuses it.
      - alert: MillraceLongWait
        expr: |
          max by (job, consumer) (millrace_consumer_longest_wait_seconds) > 600
            unless on (consumer) ALERTS{alertname=~"Millrace(Consumer(Down|Stuck|Old)|PartitionStalled|BreakerOpen)", alertstate="firing"}
            unless on (job, consumer) millrace:paused
            unless on (job) millrace:outage == 2
        for: 5m
        labels: {severity: ticket}
        annotations:
          summary: An event has waited for consumer {{ $labels.consumer }} for {{ humanizeDuration $value }}.
          runbook_url: https://github.com/millrace-go/millrace/blob/main/docs/production/alerts.md#millracelongwait

      - alert: MillraceConsumerLagGrowing
        expr: |
          sum by (job, consumer, topic) (min_over_time(millrace_consumer_lag[15m])) > 1000
            and sum by (job, consumer, topic) (deriv(millrace_consumer_lag[15m])) > 0
            unless on (job, consumer) millrace:paused
            unless on (job) millrace:outage == 2
        for: 15m
        labels: {severity: ticket}
        annotations:
          summary: At least {{ $value }} records of {{ $labels.topic }} wait for consumer {{ $labels.consumer }}, and they become more.
          runbook_url: https://github.com/millrace-go/millrace/blob/main/docs/production/alerts.md#millraceconsumerlaggrowing

      # A counter begins with its first event: then there is a count and no increase.
      - alert: MillraceRecordsLost
        expr: |
          sum by (job, consumer, topic) (increase(millrace_consumer_lost_records_total[1h])) > 0
            or sum by (job, consumer, topic) (millrace_consumer_lost_records_total > 0 unless millrace_consumer_lost_records_total offset 1h)
        labels: {severity: page}
        annotations:
          summary: Records of {{ $labels.topic }} were deleted before consumer {{ $labels.consumer }} had read them.
          runbook_url: https://github.com/millrace-go/millrace/blob/main/docs/production/alerts.md#millracerecordslost

      - alert: MillraceEventCrashesConsumer
        expr: time() - millrace_consumer_crashing_event_timestamp_seconds < 3600
        labels: {severity: ticket}
        annotations:
          summary: Event {{ $labels.event_id }} crashed the processes of consumer {{ $labels.consumer }} and is a dead letter.
          runbook_url: https://github.com/millrace-go/millrace/blob/main/docs/production/alerts.md#millraceeventcrashesconsumer

      - alert: MillraceDeadLettersGrowing
        expr: |
          sum by (job, consumer) (increase(millrace_consumer_ended_total{state="dead"}[15m])) > 0
            or sum by (job, consumer) (millrace_consumer_ended_total{state="dead"} > 0 unless millrace_consumer_ended_total{state="dead"} offset 15m)
        labels: {severity: ticket}
        annotations:
          summary: Consumer {{ $labels.consumer }} gives events up.
          runbook_url: https://github.com/millrace-go/millrace/blob/main/docs/production/alerts.md#millracedeadlettersgrowing

      - alert: MillraceBreakerOpen
        expr: |
          max by (job, consumer) (max_over_time(millrace_consumer_breaker_open[1m])) == 1
            unless on (job, consumer) millrace:paused
        for: 3m
        labels: {severity: page}
        annotations:
          summary: The calls of consumer {{ $labels.consumer }} keep failing, so its circuit breaker is open and its events wait.
          runbook_url: https://github.com/millrace-go/millrace/blob/main/docs/production/alerts.md#millracebreakeropen

      - alert: MillraceCallsUnknown
        expr: max by (job, consumer) (millrace_inbox_unknown_calls) > 0
        for: 1m
        labels: {severity: ticket}
        annotations:
          summary: "{{ $value }} external calls of consumer {{ $labels.consumer }} may or may not have taken effect."
          runbook_url: https://github.com/millrace-go/millrace/blob/main/docs/production/alerts.md#millracecallsunknown

      - alert: MillraceSkippedEvents
        expr: max by (job, consumer, topic, event_type) (millrace_inbox_skipped_events{routed="true"}) > 0
        for: 1m
        labels: {severity: ticket}
        annotations:
          summary: Consumer {{ $labels.consumer }} has skipped {{ $value }} events of type {{ $labels.event_type }}, and now has a route for it.
          runbook_url: https://github.com/millrace-go/millrace/blob/main/docs/production/alerts.md#millraceskippedevents

      - alert: MillraceParkedOld
        expr: |
          max by (job, consumer) (millrace_inbox_oldest_seconds{state=~"parked|blocked"}) > 3600
            unless on (job, consumer) millrace:paused
        for: 5m
        labels: {severity: ticket}
        annotations:
          summary: An event of consumer {{ $labels.consumer }} has been parked or blocked for {{ humanizeDuration $value }}, and those of its key wait behind it.
          runbook_url: https://github.com/millrace-go/millrace/blob/main/docs/production/alerts.md#millraceparkedold

      - alert: MillracePayloadMismatch
        expr: |
          sum by (job, consumer) (increase(millrace_consumer_payload_mismatches_total[1h])) > 0
            or sum by (job, consumer) (millrace_consumer_payload_mismatches_total > 0 unless millrace_consumer_payload_mismatches_total offset 1h)
        labels: {severity: ticket}
        annotations:
          summary: Consumer {{ $labels.consumer }} got different payloads under one event_id.
          runbook_url: https://github.com/millrace-go/millrace/blob/main/docs/production/alerts.md#millracepayloadmismatch

      # Relays repeat the results of reconciliation and retention, for the time when those processes are dead.
      - alert: MillraceUnbalanced
        expr: |
          min by (job) (millrace_ledger_balanced) == 0
            or min by (job) (millrace_upkeep_balanced) == 0
              unless on (job) millrace_ledger_balanced unless on () (millrace_ledger_balanced and on (job) millrace:without_relay)
        labels: {severity: page}
        annotations:
          summary: Reconciliation found operations that are not accounted for.
          runbook_url: https://github.com/millrace-go/millrace/blob/main/docs/production/alerts.md#millraceunbalanced

      # A timestamp of 0 means "never". Then the time counts from when Prometheus first saw the process.
      - alert: MillraceNotReconciled
        expr: |
          time() - max by (job) (millrace_ledger_watermark_timestamp_seconds != 0 or millrace_upkeep_last_success_timestamp_seconds{role="reconcile"}) > 6 * 3600
            or 6 * 3600 + (max by (job) (millrace_ledger_watermark_timestamp_seconds) == 0
              and max by (job) (millrace_ledger_watermark_timestamp_seconds offset 6h) == 0
              unless on (job) millrace_upkeep_last_success_timestamp_seconds{role="reconcile"})
        for: 15m
        labels: {severity: ticket}
        annotations:
          summary: No reconciliation has finished for at least {{ humanizeDuration $value }}.
          runbook_url: https://github.com/millrace-go/millrace/blob/main/docs/production/alerts.md#millracenotreconciled

      - alert: MillraceObjectiveMissed
        expr: min by (job) (millrace_objective_ratio - millrace_objective_target) < 0
        labels: {severity: ticket}
        annotations:
          summary: Fewer events than promised were published in time.
          runbook_url: https://github.com/millrace-go/millrace/blob/main/docs/production/alerts.md#millraceobjectivemissed

      - alert: MillracePublishingLate
        expr: |
          max by (job) (millrace_objective_level) == 1
            unless on (job) ALERTS{alertname="MillraceBacklogOld", alertstate="firing"}
            unless on (job) millrace:paged
            unless on (job) millrace:outage
        for: 1m
        labels: {severity: page}
        annotations:
          summary: An event has waited to be published for longer than objective.alert_after.
          runbook_url: https://github.com/millrace-go/millrace/blob/main/docs/production/alerts.md#millracepublishinglate

      - alert: MillracePublishingOverdue
        expr: |
          max by (job) (millrace_objective_level) == 2
            unless on (job) millrace:paged
            unless on (job) millrace:outage
        labels: {severity: page}
        annotations:
          summary: An event has waited to be published for longer than objective.overdue_after.
          runbook_url: https://github.com/millrace-go/millrace/blob/main/docs/production/alerts.md#millracepublishingoverdue

      - alert: MillraceRoleMissing
        expr: |
          group by (job, role) (last_over_time(millrace_role_running{role!="relay"}[1d]))
            unless on (job, role) millrace_role_running
            unless on (job) ALERTS{alertname="MillraceNoLiveRelay", alertstate="firing"}
        for: 5m
        labels: {severity: ticket}
        annotations:
          summary: No process of {{ $labels.job }} has the role {{ $labels.role }} any more.
          runbook_url: https://github.com/millrace-go/millrace/blob/main/docs/production/alerts.md#millracerolemissing

      - alert: MillraceRetentionStale
        expr: |
          time() - max by (job) (millrace_retention_last_success_timestamp_seconds != 0 or millrace_upkeep_last_success_timestamp_seconds{role="retention"}) > 86400
            or 86400 + (max by (job) (millrace_retention_last_success_timestamp_seconds) == 0
              and max by (job) (millrace_retention_last_success_timestamp_seconds offset 1d) == 0
              unless on (job) millrace_upkeep_last_success_timestamp_seconds{role="retention"})
        for: 1h
        labels: {severity: ticket}
        annotations:
          summary: No retention pass has finished for at least {{ humanizeDuration $value }}.
          runbook_url: https://github.com/millrace-go/millrace/blob/main/docs/production/alerts.md#millraceretentionstale
      - alert: MillraceUpkeepBehind
        expr: |
          max by (job, stage) (millrace_upkeep_delay_seconds) > 21600
          and max by (job, stage) (millrace_upkeep_events_per_second)
            <= on (job) group_left 0.9 * max by (job) (millrace_upkeep_events_per_second{stage="writing"})
        for: 1h
        labels: {severity: ticket}
        annotations:
          summary: The stage {{ $labels.stage }} is {{ humanizeDuration $value }} late and slower than writing, so the tables grow.
          runbook_url: https://github.com/millrace-go/millrace/blob/main/docs/production/alerts.md#millraceupkeepbehind
