-- Finds each consumer's inbox row for some Kafka records. It tries the ids that a consumer can give a record. A user's Unmarshaler or
-- middleware can choose any other id, so it then looks for the record's offset among the first rows that were written after the record.
-- Each record has an element in $1 topics, $2 partitions, $3 offsets, $4 times in milliseconds, $5 SHA-256 of the payloads, $6 event_ids
-- or ''. $7 ids to try, $8 the number of each one's record, from 1. $9 a time in microseconds, or 0.
-- Rows: the record's number, the id of a row or '' without one, whether the outbox has the event, whether it was
-- dead, parked or blocked at $9. Indexes: outbox_pkey, inbox_age_idx, inbox_pkey.
with known as materialized (
  select consumer, topic from {{schema}}.inbox_topic
), record as materialized (
  select r.*, (select o.topic from {{schema}}.outbox o where o.event_id = r.event_id) is not distinct from r.topic as own,
         array(select id from unnest($7::text[], $8::bigint[]) c(id, n) where c.n = r.n) as ids
    from unnest($1::text[], $2::integer[], $3::bigint[], $4::bigint[], $5::bytea[], $6::text[])
         with ordinality r(topic, part, at, milliseconds, hash, event_id, n)
)
select r.n, coalesce(f.event_id, ''), r.own,
       coalesce(f.created_at < to_timestamp($9::bigint / 1e6)
                and (f.state in ('dead', 'parked', 'blocked') or f.failed and f.updated_at > to_timestamp($9::bigint / 1e6)), false)
  from record r
  left join lateral (
       select i.event_id, i.state, i.created_at, i.updated_at, i.claim + i.deaths > 0 or i.state <> 'done' as failed
         from known k
        cross join lateral (
              (select i.* from unnest(r.ids) id
                cross join lateral (select * from {{schema}}.inbox where consumer = k.consumer and event_id = id offset 0) i
                where i.topic = r.topic and (i.payload_hash = r.hash or i.kafka_partition = r.part and i.kafka_offset = r.at and i.event_id = r.event_id)
                order by (i.kafka_partition = r.part and i.kafka_offset = r.at) is true desc limit 1)
              union all
              (select * from (select * from {{schema}}.inbox
                               where consumer = k.consumer and topic = r.topic
                                 and date_trunc('second', updated_at at time zone 'UTC') >= to_timestamp(r.milliseconds / 1000 - 2) at time zone 'UTC'
                               order by date_trunc('second', updated_at at time zone 'UTC') limit 5000) later
                where kafka_partition = r.part and kafka_offset = r.at
                  and (record_time is null or round(extract(epoch from record_time) * 1000) = r.milliseconds) limit 1)
              limit 1) i
        where k.topic = r.topic and not r.own) f on true
 order by r.n, f.event_id
