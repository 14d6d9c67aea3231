-- Gives the original of a correction a row, unless it has one. The original is then a duplicate when it arrives. Waits for a
-- transaction that handles the original.
-- $1 consumer, $2 event_id, $3 topic, $4 SHA-256 of the payload. Index: inbox_pkey.
insert into {{schema}}.inbox (consumer, event_id, state, topic, payload_hash, attempts, headers)
values ($1::text, $2::text, 'superseded', $3::text, $4::bytea, 0, '{}')
    on conflict do nothing
