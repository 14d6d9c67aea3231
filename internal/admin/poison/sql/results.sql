-- Lists the inbox rows of some events, without skips.
-- $1 event_ids. Rows: event_id, consumer, topic, whether it is done, when the row was written, its last change, and handled_before.
-- Indexes: inbox_age_idx, inbox_pkey.
with known as materialized (select distinct consumer from {{schema}}.inbox_topic)
select wanted.id, k.consumer, r.topic, r.state = 'done', r.created_at, r.updated_at, r.handled_before
  from unnest($1::text[]) wanted (id)
 cross join known k
 cross join lateral (
       select topic, state, created_at, updated_at, handled_before, {{skipped}} as skipped
         from {{schema}}.inbox i where consumer = k.consumer and event_id = wanted.id offset 0) r
 where not r.skipped
 order by k.consumer
