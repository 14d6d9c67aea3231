-- Reads events of the outbox without their content. $1 event_ids.
-- Rows: the event; its cause, correlation and originals; whether it is erased; its receipt; its parked row. Of these two, the time
-- is null if the row is missing. Indexes: outbox_pkey, outbox_receipt_batch_pkey, outbox_parked_event_id_key.
select o.event_id, o.topic, o.event_type, coalesce(o.aggregate_type, ''), coalesce(o.aggregate_id, ''), coalesce(o.aggregate_version, 0),
       o.shard, o.position, o.created_at,
       coalesce(o.metadata ->> 'causation_id', ''), coalesce(o.metadata ->> 'correlation_id', ''),
       coalesce(o.metadata ->> 'corrects_event_id', ''), coalesce(o.metadata ->> 'millrace_poisoned_id', ''),
       coalesce(o.metadata ->> 'millrace_copy_prefix', ''), o.metadata -> 'millrace_erased' is not null,
       r.sent_at, coalesce(r.topic, o.topic), r.kafka_partition, r.kafka_offset, coalesce(r.attempts, 0),
       p.created_at, coalesce(p.state, ''), coalesce(p.attempts, 0), coalesce(p.error_class, ''), coalesce(p.last_error, ''),
       coalesce(p.owner, '')
  from {{schema}}.outbox o
  left join lateral (
       select r.* from {{schema}}.outbox_receipt r
        where r.shard = o.shard and r.bucket = o.position >> 10 and r.position = o.position limit 1) r on true
  left join {{schema}}.outbox_parked p on p.event_id = o.event_id
 where o.event_id = any($1::text[])
