-- Lists the recorded calls of an event, by consumer and step. No index begins with event_id, so this steps through the consumers.
-- $1 consumer ('' matches all), $2 event_id, $3 limit. Rows: the fields of Recorded. Indexes: external_effect_pkey, inbox_pkey.
with recursive caller(consumer) as (
  select min(consumer) from {{schema}}.external_effect where consumer >= $1::text
  union all
  select (select min(x.consumer) from {{schema}}.external_effect x where x.consumer > c.consumer) from caller c where c.consumer is not null and $1 = ''
)
select c.consumer, e.step, e.state, e.idempotency_key, e.begun_at, e.done_at, e.by_operator,
       coalesce((select state from {{schema}}.inbox i where i.consumer = c.consumer and i.event_id = $2::text), '')
  from caller c
 cross join lateral (select step, state, idempotency_key, begun_at, done_at, by_operator
                       from {{schema}}.external_effect e where e.consumer = c.consumer and e.event_id = $2::text offset 0) e
 where $1 in ('', c.consumer)
 order by c.consumer, e.step
 limit $3::integer
