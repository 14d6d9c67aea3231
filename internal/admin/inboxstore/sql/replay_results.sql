-- Reads the events of a replay in order, with their results as in replay_report.sql.
-- $1 replay_id, $2 the last one of the page before, $3 most rows. Rows: the fields of ReplayEvent. Indexes: replay_event_pkey, inbox_pkey.
select e.n, e.consumer, e.event_id, coalesce(case when e.result = 'released' then now.result end, e.result, 'waiting'),
       coalesce(e.detail, case when now.result = 'failed' then now.error_class end, ''), e.at,
       coalesce(case when e.result = 'released' and now.result is null then now.waits end, ''),
       coalesce(case when now.is_last and (now.result = 'failed' or now.waits = 'parked')
                     then (select last_error from {{schema}}.inbox where consumer = e.consumer and event_id = now.event_id) end, '')
  from (select * from {{schema}}.replay_event where replay_id = $1::uuid and n > $2::bigint order by n limit $3::integer) e
  left join lateral (
       select i.event_id, i.error_class, i.replay_id = e.replay_id as is_last,
              case when i.deaths > e.deaths then 'failed' when {{took_effect}} then 'done' when {{skipped}} then 'skipped' end as result,
              case when i.state = 'blocked' or i.state = 'parked' and i.rounds > 0 then i.state end as waits
         from {{replayed_row}} i
        where e.result in ('released', 'failed') offset 0) now on true
 order by e.n
