-- Records the results of released events from their inbox rows. An event that died again has failed, whatever happened later.
-- Also returns results that an earlier holder of the lease has recorded meanwhile.
-- $1 replay_id, $2 numbers of the events. Rows: n, result. Index: replay_event_pkey, inbox_pkey.
with seen as (
  select e.n,
         case when i.deaths > e.deaths then 'failed'
              when i.replay_id is distinct from e.replay_id then 'skipped'
              when {{took_effect}} then 'done'
              when i.state not in ('parked', 'blocked') then 'skipped'
         end as result,
         case when i.event_id is null then 'unknown'
              when i.deaths > e.deaths then coalesce(i.error_class, '')
              when i.replay_id is distinct from e.replay_id then 'replayed by somebody else'
              when {{skipped}} then 'has no route'
              when i.state <> 'done' then 'is ' || i.state
         end as detail
    from {{schema}}.replay_event e
    left join {{schema}}.inbox i on i.consumer = e.consumer and i.event_id = e.event_id
   where e.replay_id = $1::uuid and e.n = any ($2::bigint[]) and e.result = 'released'
), written as (
  update {{schema}}.replay_event e
     set result = seen.result, detail = seen.detail, at = {{schema}}.clock()
    from seen
   where e.replay_id = $1::uuid and e.n = seen.n and e.result = 'released' and seen.result is not null
  returning e.n, e.result
)
select n, result from written
union all
select n, result from {{schema}}.replay_event
 where replay_id = $1::uuid and n = any ($2::bigint[]) and result <> 'released'
