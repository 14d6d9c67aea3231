-- Checks that all given operations are exceptions of a proof.
-- $1 the proof's run_id, $2 source, $3 ids.
-- One row: JSON true or false. Index: ledger_operation_pkey.
select (not exists (
  select from unnest($3::text[]) u(id)
   where not exists (select from {{schema}}.ledger_operation o where o.run_id = $1::uuid and o.source = $2::text and o.id = u.id offset 0)))::text
