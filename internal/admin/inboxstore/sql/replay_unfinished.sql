-- Finds replays nobody drives, the oldest first.
-- $1 most rows. Rows: replay_id. Index: none; there are few replays.
select id::text
  from {{schema}}.replay
 where state = 'running' and (lease_until is null or lease_until <= {{schema}}.clock())
 order by created_at, id
 limit $1::integer
