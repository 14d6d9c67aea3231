-- Finds the events whose inbox rows have not changed since a time.
-- $1 consumer, $2 event_ids, $3 the time. Rows: event_id. Index: inbox_pkey.
select e.id
  from unnest($2::text[]) e(id)
 where exists (select from {{schema}}.inbox where consumer = (select $1::text) and event_id = e.id and updated_at < $3::timestamptz offset 0)
