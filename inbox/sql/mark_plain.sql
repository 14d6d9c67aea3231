-- Does what mark.sql does, in a session where mark.sql would change no setting. It is cheaper, because it is a bare insert.
-- Use it only if the effect has the same lock_timeout as this statement.
-- $1 to $9: as in mark.sql.
-- Rows affected: 1, or 0 if the event has a row already, its key is blocked, or the session needs mark.sql.
-- Index: inbox_pkey, inbox_key_pkey.
insert into {{schema}}.inbox
       (consumer, event_id, state, attempts, topic, kafka_partition, kafka_offset, record_time, payload_hash)
select $1::text, $2::text, 'done', $3::integer, $4::text, $5::integer, $6::bigint, $7::timestamptz, $8::bytea
 where not exists (select from {{schema}}.inbox_key where consumer = $1::text and topic = $4::text and key_hash = $9::bytea)
   and {{plain_session}} and {{handling}} = 'on'
    on conflict do nothing
