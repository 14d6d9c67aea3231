-- Says where the original of a correction has come from.
-- $1 consumer, $2 the id of its row, $3 its event_id. Rows: at most 1, SHA-256 of its payload, the hash of its key or null, and
-- whether this outbox writes its topic. Indexes: inbox_pkey, outbox_pkey, outbox_topic_pkey.
select i.payload_hash, coalesce(i.key_hash, sha256(i.record_key)),
       (select o.topic from {{schema}}.outbox o where o.event_id = $3::text) is not distinct from i.topic
       or exists (select from {{schema}}.outbox_topic t where t.topic = i.topic)
  from {{schema}}.inbox i
 where i.consumer = (select $1::text) and i.event_id = $2::text
