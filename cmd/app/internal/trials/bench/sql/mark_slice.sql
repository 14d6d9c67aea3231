-- Inserts the inbox rows of a bare slice. $1 consumer, $2 topic. Arrays: $3 event_ids, $4 offsets, $5 record times in ms, $6 SHA-256
-- of the payloads. No rows. Index: inbox_pkey.
insert into millrace.inbox (consumer, event_id, state, topic, kafka_partition, kafka_offset, record_time, payload_hash)
select $1::text, id, 'done', $2::text, 0, at, to_timestamp(ms / 1000::float8), hash
  from unnest($3::text[], $4::bigint[], $5::bigint[], $6::bytea[]) u(id, at, ms, hash)
    on conflict do nothing
