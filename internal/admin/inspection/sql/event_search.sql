-- Finds events among the newest of every shard, the newest first.
-- $1 topic, $2 event type ('' matches all), $3 written since, $4 written before, $5 metadata they have, $6 newest events to look
-- at in each shard, $7 most rows. Rows: whether there are older events that were not looked at, and the events, or one row without
-- an event_id if there are none: event_id, topic, event type, aggregate, version, written, state, tenant, key, the time since which
-- every shard was read, if one was not read to its end, and the due time of an unsent event. Index: outbox_shard_position_key.
with looked as materialized (
  select s.shard, o.*
    from {{schema}}.outbox_shard s
   cross join lateral (
     select position, event_id, topic, event_type, aggregate_type, aggregate_id, aggregate_version, tenant, partition_key, created_at, deliver_at,
            $5::jsonb = '{}' or metadata @> $5 or {{all_metadata}} @> $5 as matches
       from {{schema}}.outbox o
      where o.shard = s.shard
      order by o.position desc
      limit $6::bigint) o
), cut as (
  select coalesce(max(n), 0) >= $6::bigint as more, max(first) filter (where n >= $6) as reached
    from (select count(*) as n, min(created_at) as first from looked group by shard) c
), found as (
  select * from looked
   where ($1::text = '' or topic = $1) and ($2::text = '' or event_type = $2)
     and created_at >= $3::timestamptz and created_at < $4::timestamptz and matches
   order by created_at desc, position desc
   limit $7::bigint
)
select cut.more, coalesce(f.event_id, ''), coalesce(f.topic, ''), coalesce(f.event_type, ''), coalesce(f.aggregate_type || '/' || f.aggregate_id, ''),
       coalesce(f.aggregate_version, 0), coalesce(f.created_at, 'epoch'),
       case when r.position is not null then 'sent' when p.position is not null then p.state else 'pending' end,
       coalesce(f.tenant, ''), convert_to(f.partition_key, 'UTF8'), cut.reached,
       case when f.deliver_at is not null and r.position is null and p.state is distinct from 'discarded' then least(f.deliver_at, '9999-01-01') end
  from cut
  left join found f on true
  left join lateral (
       select r.* from {{schema}}.outbox_receipt r
        where r.shard = f.shard and r.bucket = f.position >> 10 and r.position = f.position limit 1) r on true
  left join {{schema}}.outbox_parked p on p.shard = f.shard and p.position = f.position
 order by f.created_at desc, f.position desc
