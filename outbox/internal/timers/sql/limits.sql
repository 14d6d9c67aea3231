-- Keeps a frozen process from holding timers and aggregates. $1 idle time, $2 wait for a lock. One row, to be ignored.
select {{limits}}
