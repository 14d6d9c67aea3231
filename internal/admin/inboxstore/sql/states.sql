-- Reads in which states events are.
-- $1 consumers, $2 event_ids. Rows: consumer, event_id, state, for those that are known. Index: inbox_pkey.
select i.consumer, i.event_id, i.state
  from unnest($1::text[], $2::text[]) u(consumer, event_id)
  join {{schema}}.inbox i on i.consumer = u.consumer and i.event_id = u.event_id
