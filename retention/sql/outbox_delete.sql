-- Follows outbox_verdict.sql. Deletes the events that qualify, with their receipts and parked rows. A row of receipts stays while it
-- holds receipts of other events. Locked events are skipped, to avoid deadlocks. The deleted offsets go to outbox_cleaned.
-- $1 events written before and $2 discarded before; $3 events with a duplicate sent since this time stay; $4 and $5 name the page. A
-- page with more than $6 events or, unless it has only one, $7 bytes of payload is left alone.
-- One row: whether it fits, events in the page, deleted events, receipts and parked rows, as JSON why others stay, and the run that
-- proves them. Indexes: outbox_copy_pkey, outbox_parked_pkey, outbox_cleaned_pkey.
, size as materialized (
  select count(*) as events, count(*) <= 1 or count(*) <= $6::integer and sum(bytes) <= $7::bigint as fits from page
), deleted as (
  delete from {{schema}}.outbox
   where ctid = any(array(select ctid from {{schema}}.outbox
                           where ctid = any(array(select tid from judged where verdict = '' and (select fits from size)))
                             for update skip locked))
  returning shard, position, event_id
), gone as materialized (
  select shard, position from deleted
), unlisted as (
  delete from {{schema}}.outbox_copy where id_prefix = any(array(select left(event_id, {{id_prefix_length}}) from deleted))
), unparked as (
  delete from {{schema}}.outbox_parked p
   using (select shard, position from parked where ((shard, position) in (table gone)) is true offset 0) g
   where p.shard = g.shard and p.position = g.position
  returning 1
), counted as materialized (
  select b.tid, count(*) as held, count(*) filter (where (b.shard, u.position) in (table gone)) as going
    from receipts b cross join lateral unnest(b.positions) u(position)
   group by b.tid
), emptied as (
  delete from {{schema}}.outbox_receipt_batch where ctid = any(array(select tid from counted where going = held))
), shrunk as (
  update {{schema}}.outbox_receipt_batch b
     set (positions, kafka_partitions, kafka_offsets, attempts) = (
         select array_agg(u.position), array_agg(u.kafka_partition), array_agg(u.kafka_offset), array_agg(u.attempt)
           from unnest(b.positions, b.kafka_partitions, b.kafka_offsets, b.attempts) u(position, kafka_partition, kafka_offset, attempt)
          where (b.shard, u.position) not in (table gone))
   where ctid = any(array(select tid from counted where going between 1 and held - 1))
), beyond as (
  -- Records the deleted offsets that outbox_cleaned does not cover, or a run would report their inbox rows as effects without events.
  -- outbox_cleaned.sql is not enough after a truncation or a recreation, because it records only where the partitions end now.
  -- A topic that is gone may come back, so it needs the rows too. Only the offset of an event's first arrival counts.
  insert into {{schema}}.outbox_cleaned (topic, kafka_partition, judged_below, judged_ever)
  select g.topic, g.partition, 0, g.last + 1
    from (select sent_to as topic, kafka_partition as partition, max(kafka_offset) as last
            from sent where kafka_offset >= 0 and ((shard, position) in (table gone)) is true group by 1, 2) g
   where not exists (select from {{schema}}.outbox_cleaned k
                      where k.topic = g.topic and k.kafka_partition = g.partition and g.last < greatest(k.judged_below, k.judged_ever) offset 0)
      on conflict (topic, kafka_partition) do update set judged_ever = excluded.judged_ever, xid = excluded.xid
)
select fits, events, (select count(*) from gone), coalesce((select sum(going) from counted), 0)::bigint, (select count(*) from unparked),
       (select coalesce(jsonb_object_agg(verdict, n), '{}')::text
          from (select verdict, count(*) as n from judged where verdict <> '' group by verdict) k),
       coalesce((select id::text from proof), '')
  from size
