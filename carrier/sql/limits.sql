-- Limits a transaction of the switch. $1 idle time and $2 wait for a lock, in milliseconds. One row, not read.
select {{limits}}, set_config('jit', 'off', true)
