-- Stores the event that a replayed raw record has turned out to be, in that record's place among the events of its key. If the record
-- was read again meanwhile, it may have a row under another id.
-- $1, $2: idle-in-transaction and lock limits as text with unit. $3 consumer, $4 the event's id, $5 that other id, $6 SHA-256 of its payload,
-- $7 payload, $8 headers, $9 the id of the raw row, $10 its claim.
-- Rows: the id of the event's row, and whether it is new. None if the raw row is no longer parked under that claim. Index: inbox_pkey.
with limits as materialized (
  select {{limits}}
), raw as materialized (
  select i.topic, i.kafka_partition, i.kafka_offset, i.record_time, i.record_key, i.key_hash, i.sequence,
         coalesce((select u.event_id from {{schema}}.inbox u
                    where u.consumer = (select $3::text) and u.event_id = $5::text
                      and ((u.topic, u.kafka_partition, u.kafka_offset) = (i.topic, i.kafka_partition, i.kafka_offset)) is true), $4::text) as id
    from limits, {{schema}}.inbox i
   where i.consumer = (select $3::text) and i.event_id = $9::text and (i.state = 'parked') is true and i.claim = $10::bigint
     for update of i
), added as (
  insert into {{schema}}.inbox
         (consumer, event_id, state, due_at, attempts, rounds,
          topic, kafka_partition, kafka_offset, record_time, payload_hash, record_key, payload, headers, key_hash, sequence, stack)
  select $3::text, id, 'parked', {{schema}}.clock(), 0, -1, -- one extra round, because the event has had no attempt yet
         topic, kafka_partition, kafka_offset, record_time, $6::bytea, record_key, $7::bytea, $8::jsonb, key_hash, sequence,
         'decoded from ' || $9::text -- a stack before any round tells claim.sql of the replay, because a consumer may not write replays
    from raw
      on conflict do nothing
  returning 1
)
select id, exists (select from added) from raw
