-- Finds the events that a consumer has skipped, and that nobody has refilled or dismissed.
-- $1 consumer, $2 event_ids, $3 types. Rows: the index among them, from 1, and whether the event is erased. Indexes: inbox_pkey, erased_event_pkey.
select e.n, e.id in (select {{schema}}.erased($2::text[]))
  from unnest($2::text[]) with ordinality as e(id, n)
 cross join lateral (select skip, unrouted_type from {{schema}}.inbox where consumer = (select $1::text) and event_id = e.id offset 0) i
 where i.skip = 'open' and i.unrouted_type = any($3::text[])
 order by e.n
