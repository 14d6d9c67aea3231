-- Gives a consumer a discarded row for erased events, as an erasure does for the consumers that it knows.
-- $1 consumer, $2 topic, $3 event_ids. No rows. Indexes: outbox_pkey, inbox_pkey.
insert into {{schema}}.inbox (consumer, event_id, state, topic, payload_hash, attempts, headers)
select $1::text, event_id, 'discarded', $2::text, coalesce(decode(metadata #>> '{millrace_erased,sha256}', 'hex'), sha256('')), 0, '{"millrace_erased": "true"}'
  from {{schema}}.outbox
 where event_id = any($3::text[])
 order by event_id
    on conflict do nothing
