-- Limits this transaction, and keeps its statements on their indexes whatever the statistics say. $1 time limit.
select set_config('statement_timeout', $1::text, true), set_config('idle_in_transaction_session_timeout', $1, true),
       set_config('jit', 'off', true), set_config('enable_seqscan', 'off', true), set_config('enable_bitmapscan', 'off', true),
       set_config('max_parallel_workers_per_gather', '0', true)
