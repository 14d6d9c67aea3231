-- Lists the recorded calls of one consumer's event, by step.
-- $1 consumer, $2 event_id, $3 limit. Rows: the fields of Recorded. Index: external_effect_pkey.
select step, state, idempotency_key, begun_at, done_at
  from {{schema}}.external_effect
 where consumer = $1::text and event_id = $2::text
 order by step
 limit $3::integer
