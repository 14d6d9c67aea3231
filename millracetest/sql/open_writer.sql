-- Tells whether a transaction has written to the outbox, has run a statement since a time, and is still open.
-- $1 that time, from the server's clock. Rows: one.
select exists (
  select from pg_locks l
    join pg_stat_activity a on a.pid = l.pid
   where l.relation = '{{schema}}.outbox'::regclass and l.mode = 'RowExclusiveLock'
     and a.datname = current_database() and a.state = 'idle in transaction' and a.state_change >= $1::timestamptz)
