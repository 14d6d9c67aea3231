-- Gives a run its number, and ends the current findings that it lacks or has in another state. A finding is not repaired if the run has
-- a new one about the same event, record or offsets of a consumer.
-- $1 run_id. One row: findings repaired, the seconds for which those were known, findings expired.
-- Indexes: ledger_history_current_key, ledger_finding_subject_key.
with run as (
  update {{schema}}.ledger_run set number = nextval('{{schema}}.ledger_run_number_seq') where id = $1::uuid returning number, watermark
), fresh as materialized (
  select event_id, subject, kind, consumer, topic, kafka_partition from {{schema}}.ledger_finding f
   where run_id = $1::uuid and not exists (select from {{schema}}.ledger_history h where h.end_run is null and h.kind = f.kind and h.subject = f.subject offset 0)
), judged as materialized (
  select c.id,
         case when f.state is not null then case f.state when 'explained' then 'explained' else 'changed' end
              when c.state = 'explained' then 'explained'
              when c.state = 'part' then 'changed'
              -- A person has retired its topic or its consumer, with a reason.
              when c.kind in ('missing_in_topic', 'skipped', 'behind_log', 'not_received')
               and (c.found_at < (select retired_at from {{schema}}.retention_topic t where t.topic = c.topic)
                    or c.consumer is not null and (c.consumer, c.topic) in (select consumer, topic from {{schema}}.inbox_consumer where gone)) then 'explained'
              when c.cleared_by is distinct from $1::uuid and c.subject not in (select subject from fresh) then 'expired'
              when c.event_id in (select event_id from fresh where event_id is not null) or c.subject in (select subject from fresh)
                or concat_ws('/', c.kind, c.consumer, c.topic, c.kafka_partition) in (
                     select concat_ws('/', kind, consumer, topic, kafka_partition) from fresh where kind in ('skipped', 'behind_log')) then 'changed'
              else 'repaired' end as outcome, f.state as next_state
    from {{schema}}.ledger_current c
    left join {{schema}}.ledger_finding f on f.run_id = $1::uuid and f.id = c.id
), ended as (
  update {{schema}}.ledger_history h set end_run = (select number from run), ended_at = {{schema}}.clock(), outcome = j.outcome
    from judged j
   where h.id = j.id and h.end_run is null and j.next_state is distinct from h.state
  returning h.outcome, h.found_at
)
select count(*) filter (where outcome = 'repaired'),
       coalesce(sum(greatest(extract(epoch from (select watermark from run) - found_at), 0)) filter (where outcome = 'repaired'), 0)::double precision,
       count(*) filter (where outcome = 'expired')
  from ended
