-- Locks the first of a correction's originals that is parked or blocked, as the first statement of its transaction. Waits for a
-- handler that runs in a transaction.
-- $1, $2: idle-in-transaction and lock limits as text with unit. $3 consumer, $4 topic, $5 the ids that the originals' rows may have,
-- $6 for each, SHA-256 of the payload. Rows: at most 1, its id, the hash of its key or null, its record key, whether that is null,
-- its aggregate version or '', and whether a process has claimed it. Index: inbox_pkey.
with limits as materialized (
  select {{limits}}
)
select i.event_id, i.key_hash, i.record_key, i.record_key is null, coalesce(i.headers ->> 'aggregate_version', ''), {{running}}
  from limits, unnest($5::text[], $6::bytea[]) candidate(event_id, payload_hash)
 cross join lateral (select * from {{schema}}.inbox where consumer = (select $3::text) and event_id = candidate.event_id for update offset 0) i
 where i.state in ('parked', 'blocked') and i.topic = $4::text and i.payload_hash = candidate.payload_hash
 order by i.sequence
 limit 1
