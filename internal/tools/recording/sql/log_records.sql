-- Reads the log of a PostgreSQL that is the broker. An event that the outbox no longer has is only an id. $1 topics.
-- Rows: topic, number, event_id, time, aggregate type, id and version, event type, key, payload, whether it was scheduled, and
-- whether the outbox has it. Expected plan: all of both tables.
select l.topic, l.first + u.n - 1, u.id, l.at, coalesce(o.aggregate_type, ''), coalesce(o.aggregate_id, ''), coalesce(o.aggregate_version, 0),
       coalesce(o.event_type, ''), coalesce(o.partition_key, ''), o.payload, o.deliver_at is not null, o.event_id is not null
  from {{schema}}.outbox_log l
 cross join lateral unnest(l.event_ids) with ordinality u(id, n)
  left join {{schema}}.outbox o on o.event_id = u.id
 where l.topic = any($1::text[])
 order by 1, 2
