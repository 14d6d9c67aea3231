-- Compares marks with the inbox. A record counts as present if it has all its marks, or a row that the consumer has written.
-- $1 consumer, $2 the marks as JSON.
-- One row: records that are not present, and records whose id has a row with another payload. Index: inbox_pkey.
select count(*) filter (where not present), count(*) filter (where mismatched)
  from (select bool_and(i.attempts is not null)
               or coalesce(bool_or(i.attempts > 0 and (i.kafka_partition, i.kafka_offset) = (m.partition, m."offset")), false) as present,
               bool_or(i.payload_hash <> decode(m.hash, 'base64')) as mismatched
          from json_to_recordset($2::text::json) m(id text, partition integer, "offset" bigint, hash text)
          left join lateral (select * from {{schema}}.inbox where consumer = (select $1::text) and event_id = m.id offset 0) i on true
         group by m.partition, m."offset") records
