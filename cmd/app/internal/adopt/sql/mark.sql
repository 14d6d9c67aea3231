-- Marks records as handled. No attempt of Millrace's was needed, and attempts = 0 identifies a mark.
-- $1 consumer, $2 topic, $3 the marks as JSON. One row: the records that lacked a mark. Index: inbox_pkey.
with marked as (
  insert into {{schema}}.inbox (consumer, event_id, state, attempts, topic, kafka_partition, kafka_offset, payload_hash)
  select $1::text, m.id, 'done', 0, $2::text, m.partition, m."offset", decode(m.hash, 'base64')
    from json_to_recordset($3::text::json) m(id text, partition integer, "offset" bigint, hash text)
      on conflict do nothing
  returning *
)
select {{records}} from marked
