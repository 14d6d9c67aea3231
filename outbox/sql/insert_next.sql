-- Follows append_version.sql, which the caller puts into "with next as (...)", and writes one event with that version.
-- The event is selected from next, so its position is drawn after the aggregate's row is locked. VALUES would draw it before: a
-- waiting writer would then have a lower position than the events that the lock's holder writes meanwhile.
-- $1 aggregate_type, $2 aggregate_id; $3 to $11 the other columns, in their order.
insert into {{schema}}.outbox (aggregate_type, aggregate_id, aggregate_version, event_id, topic, kind, event_type,
                               event_version, tenant, partition_key, payload, metadata)
select $1, $2, version, $3::text, $4::text, $5::text, $6::text, $7::integer, $8::text, $9::text, $10::bytea, $11::jsonb from next
