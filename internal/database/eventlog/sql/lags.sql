-- Lists what waits for each cursor. No parameters. Rows: the fields of Lag, with the age in nanoseconds.
select consumer, topic, next, log_end, lag,
       (greatest(extract(epoch from {{schema}}.clock() - unread_since), 0) * 1e9)::bigint, coalesce(reader, '')
  from {{schema}}.inbox_lag
 order by consumer, topic
