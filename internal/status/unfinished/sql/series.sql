-- Counts the series in each state. $1 seconds after which a series is overdue.
-- One row: waiting, overdue, seconds since the oldest overdue one was due. All of outbox_series.
select count(*) filter (where late <= $1::float8), count(*) filter (where late > $1), coalesce(max(late) filter (where late > $1), 0)::bigint
  from (select extract(epoch from (select {{schema}}.clock()) - next_at)::float8 as late from {{schema}}.outbox_series) s
