-- Ends an interrupted repair and leaves its unsent events to the next repair.
-- $1 repair_id. Index: primary keys.
with left_over as (
  update {{schema}}.ledger_resend set result = 'skipped', detail = 'left to the next repair' where repair_id = $1::uuid and result is null
)
update {{schema}}.ledger_repair set state = 'done', lease_until = null, updated_at = {{schema}}.clock() where id = $1::uuid
