-- Counts the dead letters. No parameters. One row. Index: inbox_dead_idx.
select count(*) from {{schema}}.inbox where state = 'dead'
