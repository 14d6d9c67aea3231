-- Claims parked events that are due, oldest first. No other subscriber gets them until the claim expires, and a handler's change
-- must name the claim. A paused consumer gets only events replayed during its pause, and those of decoded_insert.sql.
-- $1 consumer, $2 topic, $3 most rows, $4 most bytes of payload, which only the first row may exceed, $5 milliseconds of the claim,
-- $6 whether to leave to slice_claim.sql the events that it takes, $7 the earliest due_at, 'epoch' = any.
-- $8 the process, null if it is not declared, $9 the event_ids that its workers still have. routed_here.sql adds $10 to $12.
-- Rows: the event, its due_at before the claim, whether the statement has reached one of its limits, and the fingerprint of its last
-- error. That is empty if the event has asked to wait.
-- Indexes: inbox_due_idx, inbox_pause_pkey. The clock is volatile, so it limits an index scan only as a subquery.
with due as materialized (
  select consumer, event_id, due_at, coalesce(octet_length(payload), 0) as bytes
    from {{schema}}.inbox
   where consumer = $1::text and topic = $2::text and state = 'parked' and due_at <= (select {{schema}}.clock())
     and due_at >= coalesce(nullif($7::timestamptz, 'epoch'), '-infinity')
     and (select coalesce(max(since), '-infinity') from {{schema}}.inbox_pause where consumer = $1::text)
         <= case when replays > 0 and rounds = 0 or rounds < 0 and stack is not null then updated_at else '-infinity' end
     and not ($6::boolean and claim = 0 and (rounds < 0 or replays > 0) and not exists (select from {{schema}}.inbox_pause where consumer = $1::text))
     and event_id <> all($9::text[]) and {{routed_here}}
   order by due_at
   limit $3::integer
     for update skip locked
), counted as materialized (
  select consumer, event_id, due_at, sum(bytes) over (rows unbounded preceding) as bytes, row_number() over () as n,
         {{schema}}.clock() + $5::bigint * interval '1 millisecond' as until
    from due
), claimed as (
  update {{schema}}.inbox i
     set claim = i.claim + 1, due_at = counted.until, claimed_until = counted.until, claimed_by = $8::uuid
    from counted
   where i.consumer = counted.consumer and i.event_id = counted.event_id and (counted.bytes <= $4::bigint or counted.n = 1)
  returning counted.n, counted.due_at, i.event_id, i.claim, i.rounds, i.deaths, i.attempts, i.kafka_partition, i.kafka_offset, i.record_time,
            i.record_key, i.record_key is null as keyless, i.payload, i.payload is null as tombstone, i.headers,
            i.error_class is not distinct from 'undecodable' as undecodable, {{attempted}} as attempted,
            case when i.error_class <> 'retry_after' then i.fingerprint end as fingerprint
)
select event_id, claim, rounds, deaths, attempts, kafka_partition, kafka_offset, record_time, record_key, keyless, payload, tombstone, headers, undecodable,
       attempted, greatest(due_at, 'epoch'), exists (select from counted where n = $3::integer or bytes > $4::bigint), coalesce(fingerprint, '')
  from claimed
 order by n
