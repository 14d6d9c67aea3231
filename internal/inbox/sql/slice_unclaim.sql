-- Ends the claims of the events that a slice has not handled. An event that may join another slice gets its earlier claim back.
-- $1 consumer. Arrays, an element an event: $2 event_ids, $3 claims, $4 whether it may join another slice. Index: inbox_pkey.
-- "is true" keeps the planner from the partial indexes of all waiting events.
with given as materialized (
  select $1::text as consumer, * from unnest($2::text[], $3::bigint[], $4::boolean[]) as g(event_id, claim, again)
)
update {{schema}}.inbox i
   set claim = i.claim - g.again::integer, due_at = case when i.state = 'parked' then {{schema}}.clock() end
  from given g
 where i.consumer = g.consumer and i.event_id = g.event_id and i.claim = g.claim and (i.state = 'parked' or i.state = 'blocked') is true
