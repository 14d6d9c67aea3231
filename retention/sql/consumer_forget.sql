-- Stops keeping events for a consumer, in one topic or all, and writes an audit entry. If the consumer returns, events sent after
-- this statement are kept for it.
-- $1 consumer, or PEER/* for all consumers of a peer; $2 topic or '', $3 actor, $4 reason.
-- One row: how many topics that is. Index: retention_consumer_pkey.
with forgotten as (
  update {{schema}}.retention_consumer set forgotten_at = {{schema}}.clock(), returned = false
   where (consumer = $1::text or witness is not null and right($1::text, 2) = '/*' and starts_with(consumer, left($1::text, -1)))
     and $2::text in ('', topic)
  returning topic
), noted as (
  insert into {{schema}}.audit (actor, action, subject, reason, detail)
  select $3::text, 'retention.forget', $1::text, $4::text, jsonb_build_object('topics', (select jsonb_agg(distinct topic) from forgotten))
   where exists (select from forgotten)
)
select count(distinct topic) from forgotten
