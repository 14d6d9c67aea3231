-- Ends the claim of an event that another process has a route for. Its stored type keeps this process from claiming it again.
-- $1, $2: idle-in-transaction and lock limits as text with unit. $3 consumer, $4 event_id, $5 claim, $6 type.
-- Rows affected: 1, or 0 if it is no longer parked or under another claim. Index: inbox_pkey.
with limits as materialized (
  select {{limits}}
)
update {{schema}}.inbox i
   set due_at = {{schema}}.clock(), claim = i.claim + 1, unrouted_type = $6::text
  from limits
 where i.consumer = (select $3::text) and i.event_id = $4::text and (i.state = 'parked') is true and i.claim = $5::bigint
