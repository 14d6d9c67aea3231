-- Reads the events of a replay in order, with their results as in replay_report.sql.
-- $1 replay_id, $2 the last one of the page before, $3 most rows. Indexes: replay_pkey, replay_event_pkey, inbox_pkey.
select e.n, e.consumer, e.event_id,
       coalesce(case when e.result = 'released' and r.state <> 'running'
                     then coalesce((select case when i.deaths > e.deaths then 'failed' when {{took_effect}} then 'done' when {{skipped}} then 'skipped' end
                                      from {{replayed_row}} i), e.result)
                     else e.result end, 'waiting'),
       coalesce(e.detail, ''), e.at
  from {{schema}}.replay r
 cross join (select * from {{schema}}.replay_event where replay_id = $1::uuid and n > $2::bigint order by n limit $3::integer) e
 where r.id = $1::uuid
 order by e.n
