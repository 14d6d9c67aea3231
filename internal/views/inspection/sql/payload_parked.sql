-- Reads one step of the parked events. A failed round makes an event due later, so this order does not miss it.
-- Parameters and rows: as in payload_blocked.sql. Index: inbox_due_idx.
select event_id, {{failed_contains}}, array[consumer, to_json(due_at) #>> '{}', event_id]
  from (select * from {{schema}}.inbox
         where state = 'parked' and (consumer, due_at) >= (coalesce(($6::text[])[1], ''), coalesce($6[2], '-infinity')::timestamptz)
           and ($6 is null or (consumer, due_at, event_id) > ($6[1], $6[2]::timestamptz, $6[3]))
         order by consumer, due_at, event_id
         limit $7::integer) i
 order by consumer, due_at, event_id
