-- Finds events by their headers among 50,000 positions. W3C Trace Context puts the trace id at characters 4 to 35 of traceparent.
-- $1 trace id, $2 correlation_id, $3 causation_id, $9 message UUID (an event needs one of those that are not ''), $4 position
-- before which it looks, $5 most events, $6 tenant, $7 key, $8 event type ('' matches all).
-- One row: event_ids, the position at which to continue or 0. Index: outbox_shard_position_key.
with ends as materialized (
  select min((select min(position) from {{schema}}.outbox o where o.shard = s.shard)) as first,
         max((select max(position) from {{schema}}.outbox o where o.shard = s.shard and o.position < $4::bigint)) - 49999 as low
    from {{schema}}.outbox_shard s
)
select array_agg(event_id order by position desc),
       case when count(*) = $5::integer then min(position) else (select case when first < low then low else 0 end from ends) end
  from (select o.* from {{schema}}.outbox_shard s
         cross join lateral (
               select position, event_id from {{schema}}.outbox o
                where o.shard = s.shard and o.position >= (select low from ends) and o.position < $4
                  and ($6::text = '' or tenant = $6) and ($7::text = '' or partition_key = $7) and ($8::text = '' or event_type = $8)
                  and ($1::text || $2::text || $3::text || $9::text = ''
                       or $1::text <> '' and substr(metadata ->> 'traceparent', 4, 32) = $1
                       or $2::text <> '' and metadata ->> 'correlation_id' = $2
                       or $9::text <> '' and metadata ->> 'millrace_uuid' = $9
                       or $3::text <> '' and metadata ->> 'causation_id' = $3) offset 0) o
         order by position desc limit $5) found
