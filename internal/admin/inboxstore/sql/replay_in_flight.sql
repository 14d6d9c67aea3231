-- Lists the events of a replay that are released and have no result. $1 the replay's id.
select n from {{schema}}.replay_event where replay_id = $1::uuid and result = 'released'
