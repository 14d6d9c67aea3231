-- Sets the time limits of a page's transaction and locks the lease, so a takeover waits for the commit.
-- $1 limit as text with unit, $2 run_id, $3 the end of the lease, $4 anchor.
-- Rows: one, or none if the lease was lost. Index: ledger_run_pkey.
select concat(set_config('idle_in_transaction_session_timeout', $1::text, true), set_config('lock_timeout', $1::text, true),
       set_config('statement_timeout', '0', true), set_config('jit', 'off', true), {{overrides}})
  from {{schema}}.ledger_run
 where id = $2::uuid and state = 'running' and lease_until = $3::timestamptz and anchor = $4::text and anchor = {{schema}}.anchor()
   for share
