-- Reads the events that must come. Rows: event_id, operation_id, topic, event type, aggregate type and id, version, payload hash, amount,
-- when scheduled for. Index: event_pkey.
select event_id, operation_id, topic, event_type, aggregate_type, aggregate_id, version, payload_hash, amount, deliver_at
  from {{schema}}.event order by n
