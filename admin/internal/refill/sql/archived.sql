-- Finds the archived events that the outbox does not have.
-- $1 event_ids. Rows: the index among them, from 1, and whether the event is erased. Indexes: outbox_pkey, erased_event_pkey.
select e.n, e.id in (select {{schema}}.erased($1::text[]))
  from unnest($1::text[]) with ordinality as e(id, n)
 where not exists (select from {{schema}}.outbox o where o.event_id = e.id offset 0)
 order by e.n
