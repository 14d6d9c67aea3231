-- Ends the claims of silent processes: their events are due at once. The claim's number stays until the next claim. It leaves a locked
-- row, because a killed process holds no lock. It reads all parked events of the consumer that are not due.
-- $1 consumer, $2 topic, $3 the caller's process, $4 milliseconds of silence, $5 whether to end any claim, $6 event_ids to leave.
-- Rows, one for each such claim: event_id, whether its row is locked, whether it was ended. Indexes: inbox_due_idx, inbox_process_pkey, inbox_pkey.
with orphan as materialized (
  select consumer, event_id, due_at
    from {{schema}}.inbox
   where consumer = $1::text and topic = $2::text and state = 'parked' and due_at > (select {{schema}}.clock())
     and due_at = claimed_until and claimed_by <> $3::uuid and claimed_by <> all(array(
           select process from {{schema}}.inbox_process
            where consumer = $1::text and topic = $2::text and seen_at >= {{schema}}.clock() - $4::bigint * interval '1 millisecond'))
   order by due_at
), judged as materialized (
  select o.consumer, o.event_id, i.due_at is null as locked,
         (i.due_at = o.due_at) is true and $5::boolean and (o.event_id = any($6::text[])) is not true as ends
    from orphan o
    left join lateral (
         select due_at from {{schema}}.inbox where consumer = o.consumer and event_id = o.event_id offset 0 for update skip locked) i on true
), ended as (
  update {{schema}}.inbox i
     set due_at = {{schema}}.clock()
    from judged j
   where i.consumer = j.consumer and i.event_id = j.event_id and j.ends
)
select event_id, locked, ends from judged
