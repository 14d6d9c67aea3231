-- Lists when an event may have caused others: when it was written, and when its first ten consumers last changed it.
-- A skip counts too, because its middleware can write events.
-- $1 event_id. Rows: Unix seconds, in order. Indexes: outbox_pkey, inbox_pkey.
select floor(date_part('epoch', created_at))::bigint from {{schema}}.outbox where event_id = $1::text
 union
(select floor(date_part('epoch', i.updated_at))::bigint
   from (select distinct consumer from {{schema}}.inbox_topic) k
  cross join lateral (select updated_at from {{schema}}.inbox where consumer = k.consumer and event_id = $1 and state = 'done' limit 1) i
  limit 10)
 order by 1
