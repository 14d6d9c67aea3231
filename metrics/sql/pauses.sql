-- Lists the paused consumers, longest paused first. $1 consumers at most.
-- Rows: consumer, seconds since the pause. inbox_pause is small and read whole.
select consumer, greatest(0, extract(epoch from {{schema}}.clock() - since))::float8
  from {{schema}}.inbox_pause
 order by since, consumer
 limit $1::int
