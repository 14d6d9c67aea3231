-- Rules that only the tests' databases have as constraints. PostgreSQL parses and plans a CHECK again for every statement, which is too
-- costly in production. Each name begins with "assert_", so that a test of the schema can leave them out.

-- The trigger check_event must have refused such a row already.
alter table millrace.outbox add constraint assert_outbox check (
  octet_length(event_id) between 1 and 255 and octet_length(topic) between 1 and 249 and topic !~ '[^a-zA-Z0-9._-]'
  and kind in ('fact', 'command') and event_version > 0 and aggregate_version > 0
  and num_nulls(aggregate_type, aggregate_id, aggregate_version) in (0, 3));
alter table millrace.inbox add constraint assert_inbox check (
  octet_length(consumer) between 1 and 100 and octet_length(event_id) between 1 and 255
  and state in ('done', 'parked', 'blocked', 'dead', 'superseded', 'discarded')
  and (state = 'done' or headers is not null) and (state = 'parked') = (due_at is not null));
