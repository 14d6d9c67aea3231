-- Bounds one transaction in a peer, so that nothing stays behind there if this side goes away. Every statement reads by index.
-- $1 the limit as text with unit. One row. Index: none.
select set_config('statement_timeout', $1::text, true), set_config('idle_in_transaction_session_timeout', $1::text, true),
       set_config('jit', 'off', true), set_config('enable_seqscan', 'off', true), set_config('enable_bitmapscan', 'off', true)
