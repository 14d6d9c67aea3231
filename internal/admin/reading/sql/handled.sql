-- Counts the events that took effect in each consumer in a period. Beyond 50,000 rows of a consumer and topic, it estimates the number
-- from twelve evenly spaced seconds.
-- $1 start, $2 end, in Unix seconds. Rows: consumer, topic, events, whether that is an estimate, whether it has skipped any.
-- Index: inbox_age_idx.
select t.consumer, t.topic,
       case when c.seen < 50000 then c.done else greatest(c.done, (
         select sum((select count(*) from {{schema}}.inbox i
                      where i.consumer = t.consumer and i.topic = t.topic and {{took_effect}}
                        and date_trunc('second', i.updated_at at time zone 'UTC')
                            = to_timestamp($1::bigint + ($2::bigint - $1) * n / 24) at time zone 'UTC'))::bigint * ($2 - $1) / 12
           from generate_series(1, 23, 2) n)) end,
       c.seen = 50000, c.skipped
  from {{schema}}.inbox_topic t
 cross join lateral (
       select count(*) as seen, count(*) filter (where {{took_effect}}) as done, bool_or({{skipped}}) is true as skipped
         from (select state, skip from {{schema}}.inbox i
                where i.consumer = t.consumer and i.topic = t.topic
                  and date_trunc('second', i.updated_at at time zone 'UTC') >= to_timestamp($1) at time zone 'UTC'
                  and date_trunc('second', i.updated_at at time zone 'UTC') < to_timestamp($2) at time zone 'UTC'
                order by date_trunc('second', i.updated_at at time zone 'UTC') limit 50000) i) c
