-- Pauses a consumer, with an audit row.
-- $1 consumer, $2 actor, $3 reason. Rows affected: 1, or 0 if it is paused already. Index: inbox_pause_pkey.
with paused as (
  insert into {{schema}}.inbox_pause (consumer, actor, reason) values ($1::text, $2::text, $3::text) on conflict do nothing
  returning consumer
)
insert into {{schema}}.audit (actor, action, subject, reason, detail)
select $2::text, 'consumer.pause', consumer, $3::text, jsonb_build_object('consumer', consumer) from paused
