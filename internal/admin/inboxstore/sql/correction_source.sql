-- Locks the original of a correction, and says where it has come from. Waits for a running handler.
-- $1 consumer, $2 the id of its row, $3 its event_id. Rows: at most 1, its state, SHA-256 of its payload, the hash of its key or null,
-- whether this outbox writes its topic, whether the consumer has got other bytes than the outbox has, and its headers. For an event that
-- the outbox lacks, the bytes of its record count (package inbox, event_source.go).
-- Indexes: inbox_pkey, outbox_pkey, outbox_topic_pkey.
select i.state, i.payload_hash, coalesce(i.key_hash, sha256(i.record_key)),
       o.topic is not null or exists (select from {{schema}}.outbox_topic t where t.topic = i.topic),
       case when o.topic is null then i.headers @> '{"millrace_source": {"is_payload": false}}' is true
            else sha256(coalesce(o.payload, '')) <> i.payload_hash end,
       coalesce(i.headers, '{}')
  from {{schema}}.inbox i
  left join lateral (select topic, payload from {{schema}}.outbox where event_id = $3::text offset 0) o on o.topic = i.topic
 where i.consumer = (select $1::text) and i.event_id = $2::text
   for update of i
