-- Gives the lease on a refill back. $1 refill_id, $2 events done, $3 whether it has ended. Index: ledger_refill_pkey.
update {{schema}}.ledger_refill set done = $2::bigint, ended = ended or $3::boolean, lease_until = null where id = $1::uuid
