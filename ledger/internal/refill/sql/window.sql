-- Reads the time and the shortest dedup window of the recorded cleaners.
-- No parameters. One row: the time, and the window in ms or null. Index: none, there are few cleaners.
select {{schema}}.clock(), min((policy ->> 'inbox_ms')::bigint) from {{schema}}.retention_cleaner
