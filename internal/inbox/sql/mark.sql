-- Inserts the row of a delivered event unless its key is blocked, as the first write of the handler's transaction. The function
-- keeps its plan also where this statement is not prepared. Change mark_batch.sql together with the function.
-- $1 consumer, $2 event_id, $3 attempts, $4 topic, $5 partition, $6 offset, $7 record time, $8 SHA-256 of the payload, $9 SHA-256 of
-- columns.WaitKey, $10 and $11 idle and lock limits as text with unit, $12 milliseconds that the effect may wait for a lock.
-- Rows: 1, or 0 if the event has a row already or its key is blocked. Index: inbox_pkey, inbox_key_pkey.
select {{watch_client}}
 where {{schema}}.mark_event($1::text, $2::text, $3::integer, $4::text, $5::integer, $6::bigint, $7::timestamptz, $8::bytea, $9::bytea,
                             $10::text, $11::text, $12::bigint)
