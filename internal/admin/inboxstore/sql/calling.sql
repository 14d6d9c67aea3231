-- Finds one of the events whose call holds its lease.
-- $1 consumers, $2 event_ids. Rows: at most 1, consumer and event_id. Index: inbox_call_pkey.
select c.consumer, c.event_id
  from unnest($1::text[], $2::text[]) u(consumer, event_id)
  join {{schema}}.inbox_call c on c.consumer = u.consumer and c.event_id = u.event_id
 where c.lease_until > {{schema}}.clock()
 limit 1
