-- Ends the pause of a consumer, with an audit row.
-- $1 consumer, $2 actor, $3 reason. Rows affected: 1, or 0 if it is not paused. Index: inbox_pause_pkey.
with resumed as (
  delete from {{schema}}.inbox_pause where consumer = $1::text returning consumer, since
)
insert into {{schema}}.audit (actor, action, subject, reason, detail)
select $2::text, 'consumer.resume', consumer, $3::text, jsonb_build_object('consumer', consumer, 'since', since) from resumed
