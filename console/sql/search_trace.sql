-- Finds events by trace among 50,000 positions. W3C Trace Context puts the trace id at characters 4 to 35 of traceparent.
-- $1 trace id, $2 position before which it looks, $3 most events. One row: event_ids, the position at which to continue or 0.
-- Index: outbox_shard_position_key.
with ends as materialized (
  select min((select min(position) from {{schema}}.outbox o where o.shard = s.shard)) as first,
         max((select max(position) from {{schema}}.outbox o where o.shard = s.shard and o.position < $2::bigint)) - 49999 as low
    from {{schema}}.outbox_shard s
)
select array_agg(event_id),
       case when count(*) = $3::integer then min(position) else (select case when first < low then low else 0 end from ends) end
  from (select o.* from {{schema}}.outbox_shard s
         cross join lateral (
               select position, event_id from {{schema}}.outbox o
                where o.shard = s.shard and o.position >= (select low from ends) and o.position < $2
                  and substr(metadata ->> 'traceparent', 4, 32) = $1::text offset 0) o
         order by position desc limit $3) found
