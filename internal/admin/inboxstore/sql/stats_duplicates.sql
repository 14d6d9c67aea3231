-- Counts deliveries that were not handled, by consumer and kind. It reads the whole table.
-- No parameters. Rows: consumer, kind, deliveries. Index: none.
select consumer, kind, count(*)
  from {{schema}}.inbox_duplicate
 group by consumer, kind
 order by consumer, kind
