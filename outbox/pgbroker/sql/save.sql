-- Stores a cursor and renews its lease. An idle cursor is written only when a third of its lease has passed.
-- $1 consumer, $2 topic, $3 owner, $4 lease in milliseconds, or 0 to give the cursor up, $5 next, $6 anchor.
-- One row, unless another process has the cursor: the topic's end.
with t as materialized (
  select {{schema}}.clock() as now, $4::bigint * interval '1 millisecond' as lease from {{schema}}.require_anchor($6::text)
), saved as (
  update {{schema}}.inbox_cursor c set next = greatest(c.next, $5::bigint), lease_until = t.now + t.lease
    from t
   where c.consumer = $1::text and c.topic = $2::text and c.owner = $3::text::uuid
     and (c.next < $5::bigint or c.lease_until not between t.now + t.lease * 2 / 3 and t.now + t.lease)
)
select {{schema}}.log_end($2::text) from t, {{schema}}.inbox_cursor c where c.consumer = $1::text and c.topic = $2::text and c.owner = $3::text::uuid
