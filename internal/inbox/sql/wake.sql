-- Brings forward the next round of parked events whose last error has a fingerprint. It takes those that are due last, because
-- a woken event that fails begins a whole new pause. It looks at 1,000 of the consumer's events at most.
-- It skips locked rows. It also skips claimed events, whose due_at is the end of their claim.
-- $1 consumer, $2 topic, $3 fingerprint, $4 and $5 milliseconds of the shortest and the longest pause, $6 most events.
-- Indexes: inbox_due_idx, inbox_pkey. The clock is volatile, so it limits an index scan only as a subquery.
with alike as materialized ( -- it is read on demand
  select consumer, event_id, due_at
    from (select consumer, event_id, topic, fingerprint, due_at, claimed_until
            from {{schema}}.inbox
           where consumer = $1::text and state = 'parked'
             and due_at > (select {{schema}}.clock() + $4::bigint * interval '1 millisecond')
             and due_at <= (select {{schema}}.clock() + $5::bigint * interval '1 millisecond')
           order by due_at desc
           limit 1000) latest
   where topic = $2::text and fingerprint = $3::text and due_at is distinct from claimed_until
), unchanged as materialized (
  select i.consumer, i.event_id
    from alike a
   cross join lateral (
         select consumer, event_id from {{schema}}.inbox
          where consumer = a.consumer and event_id = a.event_id and (state = 'parked' and due_at = a.due_at) is true
         offset 0
            for update skip locked) i
   limit $6::integer
)
update {{schema}}.inbox i
   set due_at = least(i.due_at, greatest({{schema}}.clock(), i.updated_at + $4::bigint * interval '1 millisecond'))
  from unchanged u
 where i.consumer = u.consumer and i.event_id = u.event_id
