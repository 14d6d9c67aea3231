-- Finds the events that took effect in a period, and that no refill has taken since.
-- $1 consumer, $2 event_ids, $3 topic, $4 the start, $5 the end, which is excluded, $6 the only event_ids, null = all.
-- Rows: the index among them, from 1. Indexes: inbox_pkey, erased_event_pkey.
select e.n
  from unnest($2::text[]) with ordinality as e(id, n)
 cross join lateral (select state, skip, topic, attempts, updated_at from {{schema}}.inbox where consumer = (select $1::text) and event_id = e.id offset 0) i
 where {{took_effect}} and i.attempts > 0 and i.topic = $3::text and i.updated_at >= $4::timestamptz and i.updated_at < $5::timestamptz
   and ($6::text[] is null or e.id = any($6::text[])) and e.id not in (select {{schema}}.erased($2::text[]))
 order by e.n
