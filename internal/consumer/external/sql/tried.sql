-- Returns for how long an event has been tried. The time starts again after a replay.
-- $1 consumer, $2 event_id, $3 the event's deaths. One row: milliseconds. Index: inbox_call_pkey.
insert into {{schema}}.inbox_call as c (consumer, event_id, deaths)
values ($1::text, $2::text, $3::integer)
    on conflict (consumer, event_id) do update
   set deaths = excluded.deaths, since = case when c.deaths = excluded.deaths then c.since else excluded.since end
returning (extract(epoch from {{schema}}.clock() - c.since) * 1000)::bigint
