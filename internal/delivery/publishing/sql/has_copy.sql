-- Counts the stored event if it has this topic and payload. Of an erased event, only the payload's hash is left.
-- $1 event_id, $2 topic, $3 payload (null = tombstone). One row: 0 or 1. Index: outbox_pkey.
select count(*) from {{schema}}.outbox
 where event_id = $1::text and topic = (select $2::text)
   and coalesce(encode(sha256(payload), 'hex'), metadata #>> '{millrace_erased,sha256}') is not distinct from encode(sha256($3::bytea), 'hex')
