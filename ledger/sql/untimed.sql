-- Lifts the role's time limits for a transaction that scans whole tables. Under them, a run on large tables could never finish.
-- JIT would take seconds wherever a table has no statistics yet.
-- One row. Index: none.
select set_config('statement_timeout', '0', true), set_config('idle_in_transaction_session_timeout', '60s', true), set_config('jit', 'off', true),
       {{overrides}}
