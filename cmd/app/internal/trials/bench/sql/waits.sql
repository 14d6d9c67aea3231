-- Counts the sessions of a database by what they wait for. It skips sessions without an open transaction.
-- $1 database. Rows: one a kind, and how many sessions.
select case
         when state = 'idle in transaction' or wait_event = 'ClientRead' then 'client'
         when wait_event ilike 'wal%' then 'commit'
         when wait_event_type = 'Lock' then 'lock'
         when wait_event is null then 'cpu'
         else 'other'
       end,
       count(*)
  from pg_stat_activity
 where datname = $1 and state <> 'idle' and backend_type = 'client backend'
 group by 1
