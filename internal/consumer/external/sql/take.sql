-- Takes the lease of an event's call. The holder may take it again. The first try after a replay starts the call's times again.
-- $1 consumer, $2 event_id, $3 holder, $4 milliseconds of the lease, $5 the event's deaths.
-- Rows: 1, whether the event is erased; none if another delivery has the lease. Index: inbox_call_pkey.
insert into {{schema}}.inbox_call as c (consumer, event_id, holder, lease_until, deaths)
values ($1::text, $2::text, $3::uuid, {{schema}}.clock() + $4::bigint * interval '1 millisecond', $5::integer)
    on conflict (consumer, event_id) do update
   set holder = excluded.holder, lease_until = excluded.lease_until, deaths = excluded.deaths,
       since = case when c.deaths = excluded.deaths then c.since else excluded.since end,
       waited = case when c.deaths = excluded.deaths then c.waited else excluded.waited end
 where c.holder = excluded.holder or c.lease_until <= {{schema}}.clock()
returning exists (select from {{schema}}.erased(array[$2::text]))
