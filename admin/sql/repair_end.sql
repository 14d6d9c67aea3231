-- Gives the lease on a repair back. If $3 is true, it also ends the repair and skips the unsent events.
-- $1 repair_id, $2 the end of the lease, $3 whether it ends.
-- Rows affected: 1, or 0 if the lease was lost. Index: primary keys.
with held as materialized (
  select id from {{schema}}.ledger_repair where id = $1::uuid and state = 'running' and lease_until = $2::timestamptz for update
), rest as (
  update {{schema}}.ledger_resend r set result = 'skipped', detail = 'the repair ended before it'
    from held where r.repair_id = held.id and r.result is null and $3::boolean
)
update {{schema}}.ledger_repair r
   set state = case when $3::boolean then 'done' else 'running' end, lease_until = null, updated_at = {{schema}}.clock()
  from held where r.id = held.id
