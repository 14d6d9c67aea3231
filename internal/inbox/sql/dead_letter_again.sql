-- Changes a parked event to dead, as the first statement of its transaction. Waits for a running handler, up to the lock limit.
-- With a null claim, it counts another failure of a dead letter that returned on its topic.
-- $1, $2: idle-in-transaction and lock limits as text with unit. $3 consumer, $4 event_id, $5 further attempts, $6 error class,
-- $7 first error of this round, $8 last error, $9 stack, $10 fingerprint, $11 claim. Rows: the column deaths, topic and key hash,
-- or none if it is no longer parked or under another claim. Index: inbox_pkey.
with limits as materialized (
  select {{limits}}
)
update {{schema}}.inbox i
   set state = 'dead', due_at = null, attempts = i.attempts + $5::integer, deaths = i.deaths + 1, error_class = $6::text,
       first_error = coalesce(i.first_error, $7::text), last_error = $8::text, stack = nullif($9::text, ''), fingerprint = $10::text,
       updated_at = {{schema}}.clock()
  from limits
 where i.consumer = (select $3::text) and i.event_id = $4::text
   and case when $11::bigint is null then i.state = 'dead' else i.state = 'parked' and i.claim = $11::bigint end is true
returning i.deaths, i.topic, i.key_hash
