-- Lists series in the order of their next instants.
-- $1 seconds after which a series is overdue, $2 state, $3 topic, $4 event_type, $5 key ('' matches all), $6 limit.
-- Rows: state, topic, event_type, key, next_at, ticked_until. All of outbox_series.
select state, topic, event_type, key, next_at, ticked_until
  from (select *, case when next_at < (select {{schema}}.clock()) - make_interval(secs => $1::float8) then 'overdue' else 'waiting' end as state
          from {{schema}}.outbox_series) s
 where $2::text in ('', state) and $3::text in ('', topic) and $4::text in ('', event_type) and $5::text in ('', key)
 order by next_at, topic, event_type, key
 limit $6::integer
