-- Takes the lease on a cancelled refill that has not ended, unless another process has it.
-- $1 refill_id, $2 length of the lease in ms. Rows: consumer, topic, request, events done; or none. Index: primary keys.
update {{schema}}.ledger_refill r set lease_until = {{schema}}.clock() + $2::bigint * interval '1 millisecond'
  from {{schema}}.job_halt h
 where r.id = $1::uuid and h.job_id = r.id and h.cancel and not r.ended and coalesce(r.lease_until <= {{schema}}.clock(), true)
returning r.consumer, r.topic, r.request::text, r.done
