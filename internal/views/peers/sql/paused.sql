-- Lists the paused consumers. No parameters. Rows: consumer. The table is small and read whole.
select consumer from {{schema}}.inbox_pause
