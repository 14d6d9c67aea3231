-- Begins a refill with an audit entry, unless it has no events. It takes the place of the interrupted refills of its consumer and topic.
-- $1 refill_id, $2 consumer, $3 topic, $4 request as JSON, $5 actor, $6 reason, $7 events, $8 length of the lease in ms.
-- Index: none; ledger_refill has one row for each job.
with replaced as (
  update {{schema}}.ledger_refill set ended = true
   where consumer = $2::text and topic = $3::text and not ended and coalesce(lease_until <= {{schema}}.clock(), true)
), begun as (
  insert into {{schema}}.ledger_refill (id, consumer, topic, request, actor, reason, total, lease_until)
  select $1::uuid, $2::text, $3::text, $4::jsonb, $5::text, $6::text, $7::bigint, {{schema}}.clock() + $8::bigint * interval '1 millisecond'
   where $7::bigint > 0
  returning *
)
insert into {{schema}}.audit (actor, action, subject, reason, detail)
select actor, 'ledger.refill', consumer || '/' || topic, reason,
       jsonb_build_object('consumer', consumer, 'topic', topic, 'events', total, 'ranges', request -> 'ranges', 'refill_id', id)
       || case when request -> 'handled' is null then '{}'
               else jsonb_strip_nulls(jsonb_build_object('handled', true, 'since', request -> 'since', 'type', request -> 'type',
                      'until', coalesce(request -> 'until', request -> 'named_until'), 'event_ids', request -> 'event_ids')) end
  from begun
