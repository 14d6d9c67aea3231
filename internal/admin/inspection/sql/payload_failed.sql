-- Tells which of the given rows of inbox are still open, meet a Filter and have the wanted bytes. It leaves out an event that the
-- search finds in the outbox, so that no continued search lists it again.
-- $1 to $5 as in filter_outbox.sql, $6 consumers, $7 event_ids. Rows: event_id, each once, descending. Indexes: inbox_pkey, outbox_pkey.
select distinct i.event_id
  from unnest($6::text[], $7::text[]) u(consumer, event_id)
 cross join lateral (select * from {{schema}}.inbox where consumer = u.consumer and event_id = u.event_id offset 0) i
 where case when i.state in ('dead', 'parked', 'blocked') and {{has_text i.payload}} and {{inbox_filter}}
            then (select {{has_text o.payload}} from {{schema}}.outbox o where o.event_id = i.event_id) is not true
            else false end
 order by i.event_id desc
