-- When a refill begins. It continues the interrupted refills of its consumer and topic, except those of skipped or handled events.
-- $1 consumer, $2 topic. One row: the time, and whether there is such a refill. Index: none; ledger_refill has one row for each job.
select least(min(created_at), {{schema}}.clock()), count(*) > 0
  from {{schema}}.ledger_refill
 where consumer = $1::text and topic = $2::text and not ended and coalesce(lease_until <= {{schema}}.clock(), true)
   and request -> 'skipped' is null and request -> 'handled' is null
