-- Reads a page of a shard, the newest event first. Consumers know a copy that adopt wrote by the event_id in its metadata.
-- $1 topic, $2 shard, $3 the position above which and $4 the position below which the page lies, $5 rows.
-- One row: JSON {rows, lowest, events}; the events are those with a key that were sent to the topic.
-- Indexes: outbox_shard_position_key, outbox_receipt_batch_pkey.
with page as materialized (
  select shard, position, topic, partition_key, created_at, deliver_at, coalesce(metadata ->> 'event_id', event_id) as id
    from {{schema}}.outbox
   where shard = $2::smallint and position > $3::bigint and position < $4::bigint
   order by position desc
   limit $5::integer
), receipt as materialized (
  select distinct on (position) * from {{page_receipts}} r order by position, id
), sent as (
  select p.position, p.id, p.partition_key as key, floor(extract(epoch from r.sent_at) * 1000000)::bigint as sent_at,
         r.partition, r."offset", p.deliver_at > p.created_at as scheduled, {{due_at}} as due_at
    from page p
    join receipt r on r.position = p.position
   where coalesce(r.topic, p.topic) = $1::text and p.partition_key is not null and isfinite(r.sent_at)
)
select json_build_object('rows', count(*), 'lowest', min(position), 'events', (select json_agg(s order by position desc) from sent s))::text from page
