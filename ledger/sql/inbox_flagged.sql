-- A page of the inbox rows that a run has flagged; inbox.sql follows.
-- $3 run_id, $4 the subject after which the page starts, $5 rows. Indexes: ledger_finding_subject_key, inbox_pkey.
with flagged as materialized (
  select subject, consumer, event_id from {{schema}}.ledger_finding
   where run_id = $3::uuid and kind = 'effect_without_event' and subject > $4::text
   order by subject
   limit $5::integer
), page as materialized (
  select i.*
    from flagged f
   cross join lateral (
         select i.consumer, i.event_id, i.topic, i.kafka_partition, i.kafka_offset, i.state, i.xid
           from {{schema}}.inbox i where i.consumer = f.consumer and i.event_id = f.event_id offset 0) i
), place as (
  select subject from flagged order by subject desc limit 1
