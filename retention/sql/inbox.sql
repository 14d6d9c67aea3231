-- Deletes the old, final rows among some that inbox_next.sql found. Another row may have taken a place since, so every rule is
-- checked here.
-- $1 consumer, $2 topic, $3 places in the table, $4 the cut-off time, $5 states.
-- $6 whether to check offsets, $7 partitions, $8 the first offset to keep in each.
-- $9 keeps rows whose event is in the outbox, $10 also deletes the entries about duplicates, $11 only counts.
-- $12 keeps rows whose event was unsent at $4, because they must recognise its later record.
-- $13 the result of inbox_replaced.sql.
-- $14 the time from which rows may have an unread duplicate, or null.
-- $15 the places of the confirmed rows among $3, or null for all.
-- {{lock}} locks the rows, except in a dry run.
-- One row: rows deleted, duplicates deleted, JSON with the reasons for keeping rows, and with $11 the place and event_id of each row that may go.
-- Indexes: inbox_pkey, outbox_pkey, outbox_receipt_batch_pkey, inbox_duplicate_event_idx.
with page as materialized (
  select ctid as tid, consumer, topic, event_id, state, created_at, updated_at, kafka_partition, kafka_offset, {{owed}} as owed
    from {{schema}}.inbox i where ctid = any($3::text::tid[])
), judged as materialized (
  select p.tid, p.event_id,
         case when p.updated_at >= $4::timestamptz then 'too_young'
              when p.state <> all($5::text[]) then 'not_final'
              when p.owed and p.updated_at > (select coalesce(max(waived_until), '-infinity') from {{schema}}.inbox_consumer
                                               where consumer = $1::text and topic = $2::text) then 'skipped'
              -- No commit will come for a retired topic or consumer, or for the offsets of a topic that has been replaced.
              when p.updated_at > (select coalesce(max(retired_at), '-infinity') from {{schema}}.retention_topic where topic = $2::text)
                   and (p.updated_at >= $14::timestamptz
                        or $6::boolean and p.kafka_offset is not null
                           and (p.created_at < ($13::text::jsonb ->> p.kafka_partition::text)::timestamptz) is not true
                           and (p.kafka_offset < ($8::bigint[])[array_position($7::integer[], p.kafka_partition)]) is not true)
                   and (select gone and waived_until < $4::timestamptz from {{schema}}.inbox_consumer
                         where consumer = $1::text and topic = $2::text) is not true then 'not_committed'
              -- A cursor outlives the forgetting of its consumer, and delivers each event ahead of it that the outbox still has.
              when ($9::boolean or p.updated_at >= $14::timestamptz and (select {{schema}}.broker()) = 'postgres')
                   and exists (select from {{schema}}.outbox o where o.event_id = p.event_id offset 0) then 'event_kept'
              when $12::boolean and exists (
                     select from {{schema}}.outbox o
                      where o.event_id = p.event_id
                        and not exists (select from {{schema}}.outbox_receipt_batch b
                                         where b.shard = o.shard and b.bucket = o.position >> 10 and o.position = any(b.positions)
                                           and b.sent_at < $4::timestamptz) offset 0) then 'event_kept'
              -- Only this row leads a redelivery to the row of another topic's message with the same UUID.
              when (select true from {{schema}}.inbox i, (select p.event_id as uuid) e
                     where i.consumer = (select $1::text) and {{topic_ids}} order by i.event_id limit 1) then 'event_kept'
              when $15::text is not null and p.tid not in (select unnest($15::text::tid[])) then 'not_confirmed'
              else '' end as verdict
    from page p
   where p.consumer = $1::text and p.topic = $2::text
), chosen as materialized (
  -- A row that was changed meanwhile has another place, where this statement does not see it. So it stays.
  select ctid as tid from {{schema}}.inbox where ctid = any(array(select tid from judged where verdict = ''))
  {{lock}}
), gone as (
  delete from {{schema}}.inbox where ctid = any(array(table chosen)) and not $11::boolean
  returning event_id
), going as materialized (
  select event_id from gone union all select event_id from judged where verdict = '' and $11::boolean
), duplicate as materialized (
  select d.id from going g join {{schema}}.inbox_duplicate d on d.event_id = g.event_id and d.consumer = $1::text where $10::boolean
), forgotten as (
  delete from {{schema}}.inbox_duplicate d using duplicate where d.id = duplicate.id and not $11::boolean
)
select (select count(*) from going), (select count(*) from duplicate),
       (select coalesce(jsonb_object_agg(verdict, n), '{}')::text
          from (select verdict, count(*) as n from judged where verdict <> '' group by verdict) k),
       array(select tid::text || ' ' || event_id from judged where verdict = '' and $11::boolean)::text
