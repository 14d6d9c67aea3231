-- A page of the operations that are exceptions of a proof.
-- $1 the proof's run_id, $2 source, $3 id after which the page starts, $4 rows.
-- One row: a JSON array of operations. Index: ledger_operation_pkey.
select coalesce(json_agg(o order by o.id), '[]')::text
  from (select id, aggregate_type, aggregate_id, aggregate_version, committed_at from {{schema}}.ledger_operation
         where run_id = $1::uuid and source = $2::text and id > $3::text
         order by id
         limit $4::integer) o
