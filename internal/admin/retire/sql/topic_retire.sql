-- Retires a topic, explains the findings that say that its records are missing, and writes an audit entry.
-- $1 topic, $2 the time, $3 actor, $4 reason, $5 events, $6 unsent and $7 unconsumed ones. No rows.
-- Indexes: ledger_history_current_key, ledger_finding_subject_key.
with retired as (
  insert into {{schema}}.retention_topic as t (topic, retired_at) values ($1::text, $2::timestamptz)
      on conflict (topic) do update set retired_at = greatest(t.retired_at, excluded.retired_at)
), explained as (
  insert into {{schema}}.ledger_explanation (kind, subject, reason, actor)
  select kind, subject, 'its topic is retired: ' || $4::text, $3::text
    from (select kind, subject, topic, state from {{schema}}.ledger_current
           union -- the run of an older program is not in the history yet
          select kind, subject, topic, state from {{schema}}.ledger_finding
           where run_id = (select id from {{schema}}.ledger_run where state = 'done' order by watermark desc limit 1)) f
   where kind = 'missing_in_topic' and topic = $1::text and state = 'open'
      on conflict do nothing
  returning 1
)
insert into {{schema}}.audit (actor, action, subject, reason, detail)
select $3::text, 'retention.forget_topic', $1::text, $4::text,
       jsonb_build_object('events', $5::bigint, 'unsent', $6::bigint, 'unconsumed', $7::bigint, 'findings', (select count(*) from explained))
