-- Finishes a raw row after decoded_insert.sql, if another row has its event or says that the event is erased. The raw row then has no
-- attempt, so no refill gives its bytes to a handler. Its column stack names the event's row, whose result a replay reports.
-- $1 consumer, $2 the id of the raw row, $3 the id of the event's row, $4 SHA-256 of the event's payload, $5 whether the row of another
-- record counts. Rows: topic and key hash, or none if the event has no other row. Index: inbox_pkey.
update {{schema}}.inbox i
   set state = 'done', attempts = 0, due_at = null, updated_at = {{schema}}.clock(), record_key = null, payload = null, headers = null,
       error_class = null, first_error = null, last_error = null, stack = {{decoded_as}} || $3::text,
       fingerprint = null, claimed_by = null, claimed_until = null
 where i.consumer = (select $1::text) and i.event_id = $2::text and $2::text <> (select $3::text)
   and (select e.topic = i.topic and (e.headers -> 'millrace_erased' is not null
               or e.payload_hash = $4::bytea and ($5::boolean or (e.kafka_partition, e.kafka_offset) = (i.kafka_partition, i.kafka_offset)))
          from {{schema}}.inbox e
         where e.consumer = (select $1::text) and e.event_id = $3::text)
returning i.topic, i.key_hash
