-- Takes the outbox out of Debezium's publication for the rest of this transaction, so that it sends no restored event. Other
-- transactions see no change, because restore_show.sql undoes it before the commit. No parameters. One row: whether it was in.
-- A row filter on the publication could do the same, but needs PostgreSQL 15.
select {{schema}}.publish_outbox(false) from set_config('millrace.restoring', 'on', true)
