-- Finds the events of an aggregate, the newest version first.
-- $1 topic, $2 event type ('' matches all), $3 written since, $4 written before, $5 metadata they have, $6 aggregate types, $7 their
-- ids, $8 most rows. Rows: false, event_id, topic, event type, aggregate, version, written, state, tenant, key, null,
-- the due time of an unsent event.
-- Index: outbox_aggregate_version_key.
select false, o.event_id, o.topic, o.event_type, o.aggregate_type || '/' || o.aggregate_id, o.aggregate_version, o.created_at,
       case when r.position is not null then 'sent' when p.position is not null then p.state else 'pending' end,
       coalesce(o.tenant, ''), convert_to(o.partition_key, 'UTF8'), null::timestamptz,
       case when o.deliver_at is not null and r.position is null and p.state is distinct from 'discarded' then least(o.deliver_at, '9999-01-01') end
  from unnest($6::text[], $7::text[]) wanted (name, id)
 cross join lateral (
       select * from {{schema}}.outbox e
        where e.aggregate_type = wanted.name and e.aggregate_id = wanted.id
          and ($1::text = '' or e.topic = $1) and ($2::text = '' or e.event_type = $2)
          and e.created_at >= $3::timestamptz and e.created_at < $4::timestamptz and ($5::jsonb = '{}' or e.metadata @> $5 or {{all_metadata}} @> $5)
        order by e.aggregate_version desc, e.position desc limit $8::bigint) o
  left join lateral (
       select r.* from {{schema}}.outbox_receipt r
        where r.shard = o.shard and r.bucket = o.position >> 10 and r.position = o.position limit 1) r on true
  left join {{schema}}.outbox_parked p on p.shard = o.shard and p.position = o.position
 order by o.aggregate_version desc, o.position desc
 limit $8::bigint
