-- Stores a cursor and reserves it for another process. take.sql knows an offer by the start of its owner's name.
-- $1 consumer, $2 topic, $3 owner, $4 how long the offer holds in milliseconds, $5 next, $6 anchor, $7 and $8 that process and its name.
-- One row, unless another process has the cursor: next.
update {{schema}}.inbox_cursor c
   set next = greatest(c.next, $5::bigint), owner = $7::text::uuid, owner_name = 'offered to ' || $8::text,
       lease_until = {{schema}}.clock() + $4::bigint * interval '1 millisecond'
  from {{schema}}.require_anchor($6::text)
 where c.consumer = $1::text and c.topic = $2::text and c.owner = $3::text::uuid
returning c.next
