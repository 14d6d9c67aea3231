-- Finds the events that have no inbox row. It needs fewer privileges than rows.sql.
-- $1 consumer, $2 event_ids. Rows: the index among them, from 1. Index: inbox_pkey.
select e.n
  from unnest($2::text[]) with ordinality as e(id, n)
 where not exists (select from {{schema}}.inbox where consumer = (select $1::text) and event_id = e.id offset 0)
