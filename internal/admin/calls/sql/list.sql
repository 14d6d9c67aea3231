-- Lists unknown calls, the oldest first.
-- $1 consumer, $2 step ('' matches all), $3 event_ids (null matches all), $4 limit, $5 begun since, $6 begun before or null.
-- Rows: consumer, event_id, step, idempotency_key, begun_at, the event's state or ''. Indexes: external_effect_begun_idx, inbox_pkey.
select consumer, event_id, step, idempotency_key, begun_at, coalesce(event_state, '')
  from {{schema}}.external_unknown
 where ($1::text = '' or consumer = $1) and ($2::text = '' or step = $2) and ($3::text[] is null or event_id = any($3))
   and begun_at >= $5::timestamptz and begun_at < coalesce($6::timestamptz, 'infinity')
 order by begun_at, consumer, event_id, step
 limit $4::integer
