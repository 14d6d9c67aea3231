-- A page of the exceptions of a proof.
-- $1 the proof's run_id, $2 position and $3 shard after which the page starts, $4 rows.
-- One row: a JSON array of {position, shard, tallied}. Index: ledger_exception_pkey.
select coalesce(json_agg(x order by x.position, x.shard), '[]')::text
  from (select position, shard, tallied from {{schema}}.ledger_exception
         where run_id = $1::uuid and (position, shard) > ($2::bigint, $3::smallint)
         order by position, shard
         limit $4::integer) x
