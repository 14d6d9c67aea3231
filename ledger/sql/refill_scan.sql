-- Finds the events in a page of the outbox that were sent to a topic by the watermark and have no inbox row for a consumer.
-- $1 snapshot, $2 shard and $3 position after which the page starts, $4 rows, $5 consumer, $6 topic, $7 partitions, $8 first and $9
-- last offsets of the places that count, null = all.
-- One row: JSON {rows, sent, placed, kept, shard, position, missing}. Sent counts the page's events of the topic, placed those with an
-- offset, and kept their records in the part of the topic that retention has cleaned. Purged ones may have had a row that was
-- deleted. Indexes: outbox_shard_position_key, and of each event outbox_receipt_batch_pkey,
-- ledger_resend_position_idx, inbox_pkey.
with page as materialized (
  select o.shard, o.position, o.event_id, o.topic, o.partition_key, o.created_at, o.deliver_at,
         o.payload is null and jsonb_typeof(o.metadata -> 'millrace_erased') is not distinct from 'object' as erased
    from {{schema}}.outbox o
   where (o.shard, o.position) > ($2::smallint, $3::bigint)
   order by o.shard, o.position
   limit $4::integer
), sent as (
  select p.*, coalesce(x.kafka_partition, r.partition) as partition, coalesce(x.kafka_offset, r."offset") as "offset", r.sent_at,
         r.partition as first_partition, r."offset" as first_offset
    from page p
   cross join lateral (
         select b.topic, nullif(b.kafka_partitions[a.i], -1) as partition, nullif(b.kafka_offsets[a.i], -1) as "offset", b.sent_at
           from {{schema}}.outbox_receipt_batch b
          cross join lateral (select array_position(b.positions, p.position) as i) a
          where b.shard = p.shard and b.bucket = p.position >> 10 and a.i is not null and pg_visible_in_snapshot(b.xid, $1::text::pg_snapshot)
          order by b.id limit 1) r
    left join lateral (
         select x.kafka_partition, x.kafka_offset from {{schema}}.ledger_resend x
          where x.shard = p.shard and x.position = p.position and x.result = 'sent' order by x.sent_at desc limit 1) x on true
   where coalesce(r.topic, p.topic) = $6::text
), missing as (
  select s.*
    from sent s
    left join lateral (select true as there, i.state = 'discarded' and i.attempts = 0 as withheld from {{schema}}.inbox i where i.consumer = $5::text and i.event_id = s.event_id offset 0) i on true
   where (i.there is null or s.erased and i.withheld)
     and ($7::integer[] is null
          or exists (select from unnest($7::integer[], $8::bigint[], $9::bigint[]) c(partition, first, last)
                      where c.partition = s.partition and s."offset" between c.first and c.last))
), final as (
  select shard, position from page order by shard desc, position desc limit 1
)
select json_build_object(
         'rows', (select count(*) from page), 'sent', (select count(*) from sent), 'shard', (select shard from final), 'position', (select position from final),
         'placed', (select count("offset") from sent),
         'kept', (select count(*)
                    from (select partition, "offset" from sent union select first_partition, first_offset from sent) s
                    join {{schema}}.outbox_cleaned c on c.topic = $6::text and c.kafka_partition = s.partition and s."offset" < c.judged_below),
         'missing', coalesce((select json_agg(json_build_object(
             'purged', (select sent_at < k.consumed_until or created_at < k.restored_until from {{schema}}.ledger_control k), 'shard', shard, 'position', position, 'event_id', event_id, 'key', partition_key, 'partition', partition, 'offset', "offset",
             'erased', erased, 'sent_at', floor(extract(epoch from sent_at) * 1000000)::bigint, 'scheduled', coalesce(deliver_at > created_at, false))
             order by shard, position) from missing), '[]'))::text
