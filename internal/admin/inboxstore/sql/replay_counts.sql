-- Counts the results of a replay since it began or was resumed.
-- $1 replay_id. One row: done, failed; limit on failures, least number of results to judge by. Index: replay_event_pkey.
select (select count(*) from {{schema}}.replay_event e where e.replay_id = r.id and e.result = 'done' and e.at >= r.updated_at),
       (select count(*) from {{schema}}.replay_event e where e.replay_id = r.id and e.result = 'failed' and e.at >= r.updated_at),
       r.max_error_ratio, coalesce((r.filter ->> 'min_results')::bigint, 0), r.per_second, r.actor, r.reason
  from {{schema}}.replay r
 where r.id = $1::uuid
