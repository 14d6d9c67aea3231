-- Stores where a consumer begins, unless it has been on the topic before. Of two members that begin together, the first wins.
-- $1 consumer, $2 topic, $3 the topic's id, $4 a JSON object of offsets by partition. No rows. Index: inbox_offset_pkey.
insert into {{schema}}.inbox_offset (consumer, topic, kafka_partition, topic_id, next_offset)
select $1::text, $2::text, key::integer, $3::text, value::bigint
from json_each_text($4::text::json)
where not exists (select from {{schema}}.inbox_offset where consumer = $1::text and topic = $2::text)
order by 3
on conflict do nothing
