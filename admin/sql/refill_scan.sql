-- Finds the events in a page of the outbox that were sent to a topic by the watermark.
-- $1 snapshot, $2 shard and $3 position after which the page starts, $4 rows, $5 topic, $6 partitions, $7 first and $8 last offsets of
-- the places that count, null = all. $9 takes only the not_received findings of the consumer $10. Unless null, $11 shards and
-- $12 positions name the page's events.
-- One row: JSON {rows, sent, placed, kept, shard, position, events}. Sent counts the page's events of the topic, placed those with an
-- offset, and kept their records in the part of the topic that retention has cleaned.
-- Indexes: outbox_shard_position_key, outbox_receipt_batch_pkey, and of each event ledger_resend_position_idx.
with page as materialized (
  select o.shard, o.position, o.event_id, o.topic, o.event_type, o.partition_key, o.created_at, o.deliver_at, coalesce(octet_length(o.payload), 0) as bytes,
         case when o.payload is null then o.metadata -> 'millrace_erased' end as erasure
    from ((select * from {{schema}}.outbox o
            where $11::smallint[] is null and (o.shard, o.position) > ($2::smallint, $3::bigint)
            order by o.shard, o.position
            limit $4::integer)
          union all
          select o.* from unnest($11::smallint[], $12::bigint[]) u(shard, position)
           cross join lateral (select * from {{schema}}.outbox o where o.shard = u.shard and o.position = u.position offset 0) o) o
), receipt as materialized (
  select distinct on (shard, position) * from {{page_receipts}} r
   where pg_visible_in_snapshot(xid, $1::text::pg_snapshot)
   order by shard, position, id
), sent as (
  select p.*, coalesce(x.kafka_partition, r.partition) as partition, coalesce(x.kafka_offset, r."offset") as "offset", r.sent_at,
         r.partition as first_partition, r."offset" as first_offset, x.kafka_offset is not null as resent
    from page p
    join receipt r on r.shard = p.shard and r.position = p.position
    left join lateral (
         select x.kafka_partition, x.kafka_offset from {{schema}}.ledger_resend x
          where x.shard = p.shard and x.position = p.position and x.result = 'sent' order by x.sent_at desc limit 1) x on true
   where coalesce(r.topic, p.topic) = $5::text
), chosen as (
  select s.*
    from sent s
   where case when $9::boolean
              then exists (select from {{schema}}.ledger_current f where f.kind = 'not_received' and f.subject = $10::text || '/' || s.event_id offset 0)
              else $6::integer[] is null
                or exists (select from unnest($6::integer[], $7::bigint[], $8::bigint[]) c(partition, first, last)
                            where c.partition = s.partition and s."offset" between c.first and c.last) end
), final as (
  select shard, position from page order by shard desc, position desc limit 1
)
select json_build_object(
         'rows', (select count(*) from page), 'sent', (select count(*) from sent), 'shard', (select shard from final), 'position', (select position from final),
         'placed', (select count("offset") from sent),
         'kept', (select count(*)
                    from (select partition, "offset" from sent union select first_partition, first_offset from sent) s
                    join {{schema}}.outbox_cleaned c on c.topic = $5::text and c.kafka_partition = s.partition and s."offset" < c.judged_below),
         'events', coalesce((select json_agg(json_build_object(
             'shard', shard, 'position', position, 'event_id', event_id, 'key', partition_key, 'partition', partition, 'offset', "offset", 'bytes', bytes,
             'sent_at', floor(extract(epoch from sent_at) * 1000000)::bigint, 'scheduled', deliver_at > created_at,
             'due_at', {{due_at}},
             'first', case when resent then json_build_object('partition', first_partition, 'offset', first_offset) end,
             'restored', created_at < (select restored_until from {{schema}}.ledger_control),
             'type', event_type, 'erased', jsonb_typeof(erasure) = 'object', 'hash', erasure ->> 'sha256')
             order by shard, position) from chosen), '[]'))::text
