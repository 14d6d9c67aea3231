-- The conditions of a Filter on a row of inbox. Other statements include this text, and number their own parameters from $12.
-- $1 consumer, $2 topic, $3 event_id, $4 error class, $5 fingerprint, $6 owner, $7 event type and tenant ('' matches all), $8 record
-- key (null matches all), $9 LIKE patterns for the last error, $10 last changed since, $11 until (null = no end).
    ($1::text = '' or consumer = $1) and ($2::text = '' or topic = $2)
and ($3::text = '' or event_id = $3) and ($4::text = '' or error_class = $4)
and ($5::text = '' or coalesce(fingerprint, 'none') = $5) and ($6::text = '' or owner = $6)
and (($7::text[])[1] = '' or coalesce(headers ->> 'event_type', headers ->> 'name') = ($7::text[])[1])
and (($7::text[])[2] = '' or headers ->> 'tenant' = ($7::text[])[2]) and ($8::bytea is null or record_key = $8)
and (last_error like all($9::text[]) or replace(last_error, chr(10), ' ') like all($9)) -- a field of one line has spaces for line breaks
and updated_at between $10::timestamptz and coalesce($11::timestamptz, 'infinity')
