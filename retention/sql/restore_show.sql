-- Undoes restore_hide.sql. No parameters. One row, not read.
select {{schema}}.publish_outbox(true)
