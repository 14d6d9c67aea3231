-- Counts the rows of the inbox by consumer and state. It reads the whole table.
-- No parameters. Rows: consumer, state, rows, the oldest. Index: none.
select consumer, state, count(*), min(created_at)
  from {{schema}}.inbox
 group by consumer, state
 order by consumer, state
