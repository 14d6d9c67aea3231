-- Reads the next events that a replay has to release.
-- $1 replay_id, $2 the last one read, $3 most rows. Rows: n, consumer, event_id, deaths. Index: replay_event_pkey.
select n, consumer, event_id, deaths
  from {{schema}}.replay_event
 where replay_id = $1::uuid and n > $2::bigint and result is null
 order by n
 limit $3::integer
