-- Sets the time limits of a page's transaction and locks the lease, so a takeover waits for the commit.
-- $1 run_id, $2 the end of the lease, $3 anchor.
-- Rows: one, or none if the lease was lost. Index: ledger_run_pkey.
select {{settings}}
  from {{schema}}.ledger_run
 where id = $1::uuid and state = 'running' and lease_until = $2::timestamptz and anchor = $3::text and anchor = {{schema}}.anchor()
   for share
