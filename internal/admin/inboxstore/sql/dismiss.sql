-- Gives up skipped events, with an audit row. Their rows keep their age.
-- $1 consumer, $2 topic, $3 type or '', $4 only count, $5 the expected digest or null, $6 actor, $7 reason.
-- One row: how many there are, and the digest of their ids. Index: inbox_skipped_idx.
with found as materialized (
  select count(*) as events, coalesce(sum(hashtextextended(event_id, 0)), 0)::text as digest
    from {{schema}}.inbox where skip = 'open' and consumer = $1::text and topic = $2::text and $3::text in ('', unrouted_type)
), dismissed as (
  update {{schema}}.inbox set skip = 'dismissed'
   where skip = 'open' and consumer = $1::text and topic = $2::text and $3::text in ('', unrouted_type)
     and (select not $4::boolean and coalesce(digest = $5::text, true) from found)
  returning 1
), audited as (
  insert into {{schema}}.audit (actor, action, subject, reason, detail)
  select $6::text, 'inbox.dismiss', $1::text || '/' || $2::text, $7::text,
         jsonb_build_object('consumer', $1::text, 'topic', $2::text, 'type', $3::text, 'events', count(*))
    from dismissed having count(*) > 0
)
select events, digest from found
