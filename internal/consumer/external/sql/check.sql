-- Finds out whether the inbox is still as the delivery has seen it. It follows take.sql, because only a separate statement sees what
-- the previous holder has committed. A discard locks the event's row too, so either this sees the discard, or the discard sees the lease.
-- $1 consumer, $2 event_id, $3 the claim of a parked event or null, $4 whether the event is a dead letter that has returned, $5 topic,
-- $6 record key or null. One row: whether nothing has changed, and whether the consumer is paused.
-- Indexes: inbox_pkey, inbox_key_pkey, inbox_pause_pkey.
select coalesce((select (state = 'parked' and claim = $3::bigint or state = 'dead' and $4::boolean) is true
                   from {{schema}}.inbox where consumer = (select $1::text) and event_id = $2::text for share),
                $3::bigint is null
                and not exists (select from {{schema}}.inbox_key where consumer = $1::text and topic = $5::text and key_hash = sha256($6::bytea))),
       exists (select from {{schema}}.inbox_pause where consumer = $1::text)
