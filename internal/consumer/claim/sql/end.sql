-- Sets the end of a claim that is still the event's current one. The event is due then, and no round counts.
-- $1 consumer, $2 event_id, $3 claim, $4 milliseconds from now. Index: inbox_pkey.
update {{schema}}.inbox
   set due_at = ending.at, claimed_until = ending.at
  from (select {{schema}}.clock() + $4::bigint * interval '1 millisecond' as at offset 0) ending
 where consumer = (select $1::text) and event_id = $2::text and (state = 'parked') is true and claim = $3::bigint
