-- Finds the events that have no inbox row, are blocked as they were delivered, or were closed before any attempt.
-- $1 consumer, $2 event_ids. Rows: the index among them, from 1, whether it is blocked, whether it was closed. Index: inbox_pkey.
select e.n, i.waiting is true, i.withheld is true
  from unnest($2::text[]) with ordinality as e(id, n)
  left join lateral (
       select state = 'blocked' and sequence >= 0 as waiting, state = 'discarded' and attempts = 0 as withheld
         from {{schema}}.inbox where consumer = (select $1::text) and event_id = e.id offset 0) i on true
 where i.withheld is not false or i.waiting
 order by e.n
