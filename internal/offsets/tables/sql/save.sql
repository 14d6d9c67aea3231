-- Moves a consumer's offsets forward, unless the database may have lost effects since the member read them. A saved offset would
-- hide that loss. The order prevents deadlocks.
-- $1 consumer, $2 topic, $3 the topic's id, $4 a JSON array of offsets.Step.
-- Rows: the partitions that are in doubt. Index: inbox_offset_pkey.
with here as materialized (
  {{incarnation}}
), given as materialized (
  select g.number, g.next,
         g.incarnation <> here.incarnation or o.topic_id is null or o.topic_id = $3::text and o.next_offset < g.saved as doubted,
         o.topic_id = $3::text and o.next_offset < g.next as moved
    from here
   cross join json_to_recordset($4::text::json) g(number integer, incarnation text, saved bigint, next bigint)
    left join {{schema}}.inbox_offset o on o.consumer = $1::text and o.topic = $2::text and o.kafka_partition = g.number
), saved as (
  insert into {{schema}}.inbox_offset as o (consumer, topic, kafka_partition, topic_id, next_offset)
  select $1::text, $2::text, number, $3::text, next from given where moved and not doubted order by number
      on conflict (consumer, topic, kafka_partition) do update set next_offset = excluded.next_offset
   where o.topic_id = excluded.topic_id and o.next_offset < excluded.next_offset
)
select number from given where doubted
