-- Lists the newest events of a topic in PostgreSQL's log that name an original.
-- $1 topic, $2 most events to read. Rows: event_id, the original's event_id; the newest first. Indexes: outbox_log_pkey, outbox_pkey.
select newest.id, o.original
  from (select e.id, l.first + e.n as number
          from (select first, event_ids from {{schema}}.outbox_log where topic = $1::text order by first desc limit $2::integer) l
         cross join lateral unnest(l.event_ids) with ordinality e (id, n)
         order by l.first desc, e.n desc
         limit $2::integer) newest
 cross join lateral (select metadata ->> 'millrace_poisoned_id' as original from {{schema}}.outbox where event_id = newest.id offset 0) o
 where o.original is not null
 order by newest.number desc
