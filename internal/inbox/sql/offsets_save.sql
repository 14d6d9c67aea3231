-- Replaces a consumer's offsets. An offset may go back, because an operator can reset the group. The order prevents deadlocks.
-- $1 consumer, $2 topic, $3 the topic's id, $4 a JSON object of offsets by partition. No rows. Index: inbox_offset_pkey.
insert into {{schema}}.inbox_offset (consumer, topic, kafka_partition, topic_id, next_offset)
select $1::text, $2::text, key::integer, $3::text, value::bigint
from json_each_text($4::text::json)
order by 3
on conflict (consumer, topic, kafka_partition) do update set topic_id = excluded.topic_id, next_offset = excluded.next_offset
