-- Counts the events that retention must keep. The live events have ids from $1 to just below $2, and $3 is their consumer. $4 is
-- the id prefix of the events that only this round must keep.
-- One row: events that are there to be kept, live events, live events that the consumer remembers. Indexes: the primary keys.
select (select count(*) from millrace.outbox where event_id >= 'kept-' and event_id < 'kept.'
           and (event_id not like 'kept-unproven-%' or starts_with(event_id, $4::text))),
       (select count(*) from millrace.outbox where event_id >= $1::text and event_id < $2::text),
       (select count(*) from millrace.inbox where consumer = $3::text and event_id >= $1::text and event_id < $2::text)
