-- Starts the retry clock of a replayed event if a step's outcome is unknown, unless the clock runs already.
-- $1 consumer and $2 event_id of the inbox row, $3 its deaths, $4 consumer, $5 event_id and $6 step of the record.
-- One row if that outcome is unknown: milliseconds since the first try after the replay. Indexes: inbox_call_pkey, external_effect_pkey.
insert into {{schema}}.inbox_call as c (consumer, event_id, deaths)
select $1::text, $2::text, $3::integer
  from {{schema}}.external_effect e
 where e.consumer = $4::text and e.event_id = $5::text and e.step = $6::text and (e.state = 'begun') is true
    on conflict (consumer, event_id) do update
   set deaths = excluded.deaths, since = case when c.deaths = excluded.deaths then c.since else excluded.since end,
       waited = case when c.deaths = excluded.deaths then c.waited else excluded.waited end
returning (extract(epoch from {{schema}}.clock() - c.since) * 1000)::bigint
