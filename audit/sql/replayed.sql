-- Counts the events of a replay, or 0 once retention has deleted it. $1 replay_id. One row. Index: replay_event_pkey.
select count(*) from {{schema}}.replay_event where replay_id = $1::uuid
