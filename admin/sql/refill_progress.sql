-- Stores the progress of a refill, renews its lease, and reads an operator's order to halt.
-- $1 refill_id, $2 events done, $3 length of the lease in ms, $4 whether orders count.
-- Rows: whether to cancel, actor, reason; or none. Index: primary keys.
with stored as (
  update {{schema}}.ledger_refill set done = $2::bigint, lease_until = {{schema}}.clock() + $3::bigint * interval '1 millisecond'
   where id = $1::uuid and lease_until is not null
)
select cancel, actor, reason from {{schema}}.job_halt where job_id = $1::uuid and $4::boolean
