-- Records the results of released events from their inbox rows. An event that died again has failed, whatever happened later.
-- Also returns results that an earlier holder of the lease has recorded meanwhile, and the events whose result needs a later round.
-- Such an event is 'failing' if it was released since the replay began or was resumed, and has failed without asking to wait.
-- Otherwise it 'waits', as does an event behind a failed one of its key.
-- $1 replay_id, $2 numbers of the events. Rows: n, result. Index: replay_event_pkey, inbox_pkey, inbox_key_idx, replay_pkey.
with seen as (
  select e.n, e.at, i.state, i.rounds, i.error_class, i.consumer, i.topic, i.key_hash,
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
    left join lateral {{replayed_row}} i on true
   where e.replay_id = $1::uuid and e.n = any ($2::bigint[]) and e.result = 'released'
), written as (
  update {{schema}}.replay_event e
     set result = seen.result, detail = seen.detail, at = {{schema}}.clock()
    from seen
   where e.replay_id = $1::uuid and e.n = seen.n and e.result = 'released' and seen.result is not null
  returning e.n, e.result
), blocked as materialized (
  select consumer, topic, key_hash, array_agg(n) as numbers from seen where result is null and state = 'blocked' group by 1, 2, 3
)
select n, result from written
union all
select n, result from {{schema}}.replay_event
 where replay_id = $1::uuid and n = any ($2::bigint[]) and result <> 'released'
union all
select n, case when error_class <> 'retry_after' and at >= (select updated_at from {{schema}}.replay where id = $1::uuid) then 'failing' else 'waits' end
  from seen
 where result is null and state = 'parked' and rounds > 0
union all
select unnest(b.numbers), 'waits'
  from blocked b
 where (select h.rounds > 0 or h.rounds = 0 and h.replays = 0 from {{schema}}.inbox h
         where h.consumer = b.consumer and h.topic = b.topic and h.key_hash = b.key_hash and h.state in ('parked', 'blocked')
           and (h.state = 'parked') is true
         order by h.sequence limit 1)
