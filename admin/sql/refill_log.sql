-- Counts the events in a page of a topic's log that the outbox still has.
-- $1 topic, $2 the number at which the page starts, $3 events. One row: JSON {kept, next, end}: that count, where the next page starts
-- or null after the last row, and the log's end. Indexes: outbox_log_pkey, outbox_pkey.
with page as materialized (
  select first, events, event_ids, written_until from {{schema}}.outbox_log
   where topic = $1::text and first >= $2::bigint
     and first < (select min(first) from {{schema}}.outbox_log where topic = $1::text and first >= $2::bigint) + $3::bigint
)
select json_build_object(
         'kept', (select count(*) from page p, unnest(p.event_ids) u(id)
                   where (select o.created_at from {{schema}}.outbox o where o.event_id = u.id) <= p.written_until),
         'next', (select max(first + events) from page),
         'end', {{schema}}.log_end($1::text))::text
