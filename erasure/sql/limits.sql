-- Sets up a transaction. It may stay idle while files are searched. Table scans are off, because the planner cannot know how few rows
-- an array of ids selects. One row. Index: none.
select set_config('idle_in_transaction_session_timeout', '0', true), set_config('statement_timeout', '0', true), set_config('lock_timeout', '0', true),
       set_config('jit', 'off', true), set_config('enable_seqscan', 'off', true), {{overrides}}
