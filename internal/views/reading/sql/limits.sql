-- Limits the statements of this transaction and keeps them on their indexes, whatever the statistics say.
-- $1 time limit. One row: the database's time.
select {{schema}}.clock()
  from set_config('statement_timeout', $1::text, true) a, set_config('jit', 'off', true) b, set_config('enable_seqscan', 'off', true) c,
       set_config('enable_bitmapscan', 'off', true) d, set_config('max_parallel_workers_per_gather', '0', true) e
