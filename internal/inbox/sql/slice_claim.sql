-- Claims a slice: parked events that are due, oldest first, each with the blocked events that follow it. An event qualifies if it was
-- never claimed, and has only waited or was replayed. So the events of a slice whose process has died come back one by one, with
-- crash notes. A paused consumer gets none.
-- $1 consumer, $2 topic, $3 most rows, $4 most bytes of payload, which only the first row may exceed, $5 milliseconds of the claim,
-- $6 most followers of one event, $7 the earliest due_at, 'epoch' = any.
-- $8 the process, null if it is not declared, $9 the event_ids that its workers still have. routed_here.sql adds $10 to $12.
-- Rows: the event as in claim.sql, and whether the event is the first of its key. Indexes: inbox_due_idx, inbox_key_idx, inbox_pause_pkey.
with head as materialized ( -- it is read on demand, so it locks only the rows that the slice has room for
  select consumer, event_id, topic, key_hash, octet_length(payload) as bytes
    from {{schema}}.inbox
   where consumer = $1::text and topic = $2::text and state = 'parked' and due_at <= (select {{schema}}.clock())
     and due_at >= coalesce(nullif($7::timestamptz, 'epoch'), '-infinity')
     and claim = 0 and (rounds < 0 or replays > 0)
     and not exists (select from {{schema}}.inbox_pause where consumer = $1::text)
     and event_id <> all($9::text[]) and {{routed_here}}
   order by due_at
   limit $3::integer
     for update skip locked
), chained as materialized (
  select h.consumer, c.*
    from head h
   cross join lateral (
         select h.event_id, h.bytes, true as first
         union all
         select event_id, bytes, false
           from (select event_id, bytes, bool_and(qualifies) over (rows unbounded preceding) as unbroken
                   from (select f.event_id, octet_length(f.payload) as bytes, f.claim = 0 and (f.rounds < 0 or f.replays > 0)
                                and {{routed_here}} as qualifies
                           from {{schema}}.inbox f
                          where f.consumer = h.consumer and f.topic = h.topic and f.key_hash = h.key_hash and f.state = 'blocked'
                          order by f.sequence
                          limit $6::integer) followers) marked
          where unbroken) c
   limit $3::integer
), counted as materialized (
  select consumer, event_id, first, sum(coalesce(bytes, 0)) over (rows unbounded preceding) as bytes, row_number() over () as n,
         {{schema}}.clock() + $5::bigint * interval '1 millisecond' as until
    from chained
), claimed as (
  -- It claims a follower that an operator has just closed too. No slice can take that row, so its key continues one by one.
  update {{schema}}.inbox i
     set claim = i.claim + 1, due_at = case when i.state = 'parked' then counted.until end, claimed_until = counted.until, claimed_by = $8::uuid
    from counted
   where i.consumer = counted.consumer and i.event_id = counted.event_id and (counted.bytes <= $4::bigint or counted.n = 1)
  returning counted.n, counted.first, i.event_id, i.claim, i.rounds, i.deaths, i.attempts, i.kafka_partition, i.kafka_offset, i.record_time,
            i.record_key, i.payload, i.headers, i.error_class, {{attempted}} as attempted
)
select event_id, claim, rounds, deaths, attempts, kafka_partition, kafka_offset, record_time, record_key, record_key is null,
       payload, payload is null, coalesce(headers, '{}'), error_class is not distinct from 'undecodable', attempted, first
  from claimed
 order by n
