-- Lists the latest replays; their ids grow with time. No parameters. Rows: id, state, actor, reason, start, why it stopped. Index: replay_pkey.
select r.id::text, case when h.cancel then 'cancelled' else r.state end, r.actor, r.reason, r.created_at, coalesce(r.stop_reason, '')
  from {{schema}}.replay r left join {{schema}}.job_halt h on h.job_id = r.id
 order by r.id desc limit 5
