-- Finds the consumers that store no offsets, and those whose newest inbox row lies past their stored offset.
-- $1 consumers and $2 topics, in pairs. Rows: consumer, topic, that row's partition or -1, the offset stored for it.
-- Indexes: inbox_offset_pkey, inbox_age_idx.
select c.consumer, c.topic, coalesce(o.kafka_partition, -1), coalesce(o.next_offset, -1)
  from unnest($1::text[], $2::text[]) c(consumer, topic)
  left join lateral (
       select kafka_partition, kafka_offset from {{schema}}.inbox i where i.consumer = c.consumer and i.topic = c.topic
        order by date_trunc('second', updated_at at time zone 'UTC') desc limit 1) i on true
  left join {{schema}}.inbox_offset o on (o.consumer, o.topic, o.kafka_partition) = (c.consumer, c.topic, i.kafka_partition) and o.began_at is not null
 where i.kafka_offset >= o.next_offset
    or not exists (select from {{schema}}.inbox_offset s where s.consumer = c.consumer and s.topic = c.topic and s.began_at is not null)
 order by 1, 2
