-- Explains findings, and writes an audit entry. It takes those of the newest run that is done, and the open ones that this run lacks
-- because an older program made it. The explanations also apply to later runs. Without a subject, it takes only open findings.
-- $1 kind, $2 subject or null, $3 topic; '' = any kind or topic. $4 actor, $5 reason, $6 only count.
-- One row: how many there are, and their digest. Indexes: ledger_finding_subject_key, ledger_history_current_key, ledger_explanation_pkey.
with run as materialized (
  select id from {{schema}}.ledger_run where state = 'done' order by watermark desc limit 1
), listed as not materialized (
  select kind, subject, state, event_id, topic, kafka_partition, kafka_offset from {{schema}}.ledger_finding where run_id = (select id from run)
   union all
  select kind, subject, state, event_id, topic, kafka_partition, kafka_offset from {{schema}}.ledger_current c
   where not exists (select from {{schema}}.ledger_finding f where f.run_id = (select id from run) and f.kind = c.kind and f.subject = c.subject offset 0)
), found as materialized (
  select * from listed where kind = $1::text and subject = $2::text
   union all
  select * from listed where $2::text is null and $1::text in ('', kind) and $3::text in ('', topic) and state = 'open' and kind <> 'peer_unreachable'
), known as (
  -- Explain the record's effect too, because the inbox row outlives the record.
  select kind, subject, event_id from found
   union
  select kind, subject, event_id from listed
   where kind = 'effect_without_event' and state = 'part'
     and (event_id in (select event_id from found) or (topic, kafka_partition, kafka_offset) in (
            select topic, kafka_partition, kafka_offset from found where num_nulls(topic, kafka_partition, kafka_offset) = 0))
), explained as (
  insert into {{schema}}.ledger_explanation (kind, subject, event_id, reason, actor)
  -- The subject of these kinds is an offset that another record may reuse, so the event_id is stored too.
  select kind, subject, case when kind in ('extra_in_topic', 'second_id', 'payload_mismatch') then event_id end, $5::text, $4::text from known
   where not $6::boolean
      on conflict (kind, subject) do update set event_id = excluded.event_id, reason = excluded.reason, actor = excluded.actor, explained_at = {{schema}}.clock()
), marked as (
  update {{schema}}.ledger_finding f set state = 'explained'
    from found where f.run_id = (select id from run) and f.kind = found.kind and f.subject = found.subject and f.state = 'open' and not $6::boolean
  returning f.id
), counted as (
  update {{schema}}.ledger_run r set anomalies = r.anomalies - m.n, balanced = r.anomalies = m.n
    from (select count(*) as n from marked) m where r.id = (select id from run) and m.n > 0
), audited as (
  insert into {{schema}}.audit (actor, action, subject, reason, detail)
  select $4::text, 'ledger.explain', coalesce(nullif($1::text, ''), '*') || '/' || coalesce($2::text, nullif($3::text, '') || '/*', '*'), $5::text,
         jsonb_build_object('kind', $1::text, 'run_id', (select id from run))
         || case when $2::text is null then jsonb_build_object('topic', $3::text, 'findings', count(*))
                 else jsonb_build_object('subject', $2::text, 'event_id', min(event_id)) end
    from found having count(*) > 0 and not $6::boolean
)
select count(*), coalesce(sum(hashtextextended(concat_ws(' ', kind, subject, event_id), 0)), 0)::text from found
