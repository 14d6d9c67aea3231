-- Finds out whether the inbox is still as the delivery has seen it. It follows take.sql, because only a separate statement sees what
-- the previous holder has committed. A discard locks the event's row too, so either this sees the discard, or the discard sees the lease.
-- $1 consumer, $2 event_id, $3 the claim of a parked event or null, $4 whether the event is a dead letter that has returned, $5 topic,
-- $6 record key or null, $7 step, $8 whether the event has been dead. One row: whether nothing has changed, whether the consumer is
-- paused, and the milliseconds since the step's first unknown try or null, as in tried.sql.
-- Indexes: inbox_pkey, inbox_key_pkey, inbox_pause_pkey, external_effect_pkey, inbox_call_pkey.
select coalesce((select (state = 'parked' and claim = $3::bigint or state = 'dead' and $4::boolean) is true
                   from {{schema}}.inbox where consumer = (select $1::text) and event_id = $2::text for share),
                $3::bigint is null
                and not exists (select from {{schema}}.inbox_key where consumer = $1::text and topic = $5::text and key_hash = sha256($6::bytea))),
       exists (select from {{schema}}.inbox_pause where consumer = $1::text),
       (select (extract(epoch from {{schema}}.clock() - greatest(e.begun_at,
                 (select since from {{schema}}.inbox_call where $8::boolean and consumer = $1::text and event_id = $2::text))) * 1000)::bigint
          from {{schema}}.external_effect e
         where e.consumer = $1::text and e.event_id = $2::text and e.step = $7::text and (e.state = 'begun') is true)
