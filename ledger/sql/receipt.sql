-- A page of receipts, and those whose event is not in the outbox.
-- $1 snapshot. The page's ranges: $2 shards, $3 first positions, $4 ends.
-- One row: JSON {rows, findings}. Indexes: outbox_receipt_batch_pkey, outbox_shard_position_key.
with ranges as materialized (
  select * from unnest($2::smallint[], $3::bigint[], $4::bigint[]) g(shard, first, next)
), page as materialized (
  select g.shard, b.*
    from ranges g
   cross join lateral (
         select b.id, b.topic, unnest(b.positions) as position, unnest(b.kafka_partitions) as partition, unnest(b.kafka_offsets) as "offset"
           from {{schema}}.outbox_receipt_batch b
          where b.shard = g.shard and b.bucket between g.first >> 10 and (g.next - 1) >> 10
            and pg_visible_in_snapshot(b.xid, (select $1::text::pg_snapshot)) offset 0) b
   where b.position >= g.first and b.position < g.next
), events as materialized (
  select k.shard, o.position
    from (select shard, min(position) as first, max(position) as last from page group by shard, position >> 10) k
   cross join lateral (select o.position from {{schema}}.outbox o where o.shard = k.shard and o.position between k.first and k.last offset 0) o
), lost as (
  select distinct on (shard, position) shard, position, nullif(partition, -1) as partition, nullif("offset", -1) as "offset", topic
    from page
   where not exists (select from events e where e.shard = page.shard and e.position = page.position)
   order by shard, position, id
)
select json_build_object(
         'rows', (select count(*) from page),
         'findings', (select json_agg(json_build_object(
             'kind', 'receipt_without_row', 'subject', shard || '/' || position, 'shard', shard, 'position', position, 'partition', partition,
             'offset', "offset", 'topic', topic, 'detail', 'a receipt of an event that is not in the outbox')) from lost))::text
