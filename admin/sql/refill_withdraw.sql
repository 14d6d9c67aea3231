-- Takes back the events of a refill. If there were any, it ends the job as cancelled, with an audit entry.
-- $1 consumer, $2 topic, $3 when the refill began, $4 refill_id or '', $5 actor, $6 reason. One row: the events. Index: primary keys.
with withdrawn as materialized (
  select events, nullif($4::text, '')::uuid as id from {{schema}}.withdraw_refill($1::text, $2::text, $3::timestamptz) events where events > 0
), ended as (
  update {{schema}}.ledger_refill set ended = true where id = (select id from withdrawn)
), cancelled as (
  insert into {{schema}}.job_halt (job_id, cancel, actor, reason)
  select id, true, $5::text, $6::text from withdrawn where id is not null
      on conflict (job_id) do update set cancel = true, actor = excluded.actor, reason = excluded.reason
), noted as (
  insert into {{schema}}.audit (actor, action, subject, reason, detail)
  select $5::text, 'ledger.withdraw', $1::text || '/' || $2::text, $6::text,
         jsonb_build_object('consumer', $1::text, 'topic', $2::text, 'events', events, 'refill_id', id)
    from withdrawn
)
select coalesce((select events from withdrawn), 0)
