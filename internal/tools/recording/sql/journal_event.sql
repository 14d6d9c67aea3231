-- Writes down an event that must come.
-- $1 event_id, $2 operation_id, $3 topic, $4 event type, $5 aggregate type, $6 aggregate id, $7 version, $8 payload hash,
-- $9 amount, $10 when it is scheduled for (null = at once). No rows. No index.
insert into {{schema}}.event (event_id, operation_id, topic, event_type, aggregate_type, aggregate_id, version, payload_hash, amount, deliver_at)
values ($1::text, $2::text, $3::text, $4::text, $5::text, $6::text, $7::bigint, $8::bytea, $9::bigint, $10::timestamptz)
