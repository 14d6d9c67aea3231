-- Gives a consumer a discarded row for erased events, as an erasure does for the consumers that it knows.
-- $1 consumer, $2 topic, $3 event_ids, $4 SHA-256 of their payloads in hexadecimal, '' for none. No rows. Index: inbox_pkey.
insert into {{schema}}.inbox (consumer, event_id, state, topic, payload_hash, attempts, headers)
select $1::text, id, 'discarded', $2::text, coalesce(decode(nullif(hash, ''), 'hex'), sha256('')), 0, '{"millrace_erased": "true"}'
  from unnest($3::text[], $4::text[]) as e(id, hash)
 order by id collate "C"
    on conflict do nothing
