-- Reads what has a receipt. $1 topics. Rows: event_id. Expected plan: all of both tables.
select o.event_id
  from {{schema}}.outbox o
  join {{schema}}.outbox_receipt r on r.shard = o.shard and r.position = o.position
 where o.topic = any($1::text[])
 order by o.position
