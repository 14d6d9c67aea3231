-- Lists the parked events that have failed, among those of some consumers that are due last.
-- $1 consumers, $2 most rows. Rows: consumer, event_id. Index: inbox_due_idx.
select c.consumer, i.event_id
  from unnest($1::text[]) c(consumer)
 cross join lateral (
       select event_id, last_error from {{schema}}.inbox where consumer = c.consumer and state = 'parked' order by due_at desc limit $2::integer) i
 where i.last_error <> ''
 limit $2::integer
