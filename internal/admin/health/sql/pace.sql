-- Measures how fast each consumer works now, from at most 20,000 of its newest rows.
-- $1 the time, $2 seconds over which it measures. Rows: consumer, topic, events, seconds since the first of those. Index: inbox_age_idx.
select t.consumer, t.topic, c.events, c.seconds
  from {{schema}}.inbox_topic t
 cross join lateral (
       select count(*) as events, coalesce(date_part('epoch', $1::timestamptz - min(updated_at)), 0) as seconds
         from (select updated_at from {{schema}}.inbox i
                where i.consumer = t.consumer and i.topic = t.topic
                  and date_trunc('second', i.updated_at at time zone 'UTC')
                      >= ($1::timestamptz - make_interval(secs => $2::float8)) at time zone 'UTC'
                order by date_trunc('second', i.updated_at at time zone 'UTC') desc limit 20000) i) c
