-- Finds the events whose causation_id names an event. A follow-up has the transaction id of its cause's inbox row, unless the cause
-- had failed before. The search for those, and for other writers' events, covers 15,000 positions around each given one.
-- $1 event_id, $2 positions, $3 most events. Rows: event_id, the oldest first.
-- Indexes: inbox_pkey, outbox_xid_position_idx, outbox_shard_position_key.
with around as materialized (
  -- Each range begins after the previous one, so no event is read twice.
  select greatest(at - 5000, lag(at) over (order by at) + 10000) as low, at + 10000 as high from unnest($2::bigint[]) at
)
select event_id
  from (select o.*
          from (select distinct consumer from {{schema}}.inbox_topic) k
         cross join lateral (select xid from {{schema}}.inbox where consumer = k.consumer and event_id = $1::text limit 1) i
         cross join lateral (select position, event_id, metadata ->> 'causation_id' as cause from {{schema}}.outbox where xid = i.xid limit 20000) o
         where o.cause = $1
         union
        select o.* from around a, {{schema}}.outbox_shard s
         cross join lateral (
               select position, event_id, metadata ->> 'causation_id' from {{schema}}.outbox o
                where o.shard = s.shard and o.position >= a.low and o.position < a.high and metadata ->> 'causation_id' = $1 offset 0) o) caused
 where event_id <> $1
 order by position limit $3::integer
