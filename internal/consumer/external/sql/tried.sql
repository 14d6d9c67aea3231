-- Adds a requested wait to a call's times, and returns them. They start again after a replay.
-- $1 consumer, $2 event_id, $3 the event's deaths, $4 milliseconds of the wait, $5 step, $6 whether the event has been dead.
-- One row, in milliseconds: the time since the first try, all requested waits, and the time since the step's first unknown try or null.
-- Indexes: inbox_call_pkey, external_effect_pkey.
insert into {{schema}}.inbox_call as c (consumer, event_id, deaths, waited)
values ($1::text, $2::text, $3::integer, $4::bigint * interval '1 millisecond')
    on conflict (consumer, event_id) do update
   set deaths = excluded.deaths, since = case when c.deaths = excluded.deaths then c.since else excluded.since end,
       waited = case when c.deaths = excluded.deaths then c.waited + excluded.waited else excluded.waited end
returning (extract(epoch from {{schema}}.clock() - c.since) * 1000)::bigint, (extract(epoch from c.waited) * 1000)::bigint,
          (select (extract(epoch from {{schema}}.clock() - greatest(e.begun_at, case when $6::boolean then c.since end)) * 1000)::bigint
             from {{schema}}.external_effect e
            where e.consumer = $1::text and e.event_id = $2::text and e.step = $5::text and (e.state = 'begun') is true)
