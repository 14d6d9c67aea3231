-- Chooses the write with which this session can wait for the synchronous standby. await_standby.go has the writes.
-- Every role may emit a message, even in a read-only transaction. Where that privilege is revoked, the others serve a writer and a relay.
-- A role that may make none gets the message too, so that the server's refusal names the missing privilege.
-- One row: the name of the write, or '' if commits wait for no standby.
select case
  when not {{has_standby}} then ''
  when has_function_privilege(coalesce(to_regprocedure('pg_logical_emit_message(boolean, text, text, boolean)'), -- from PostgreSQL 17
                                       to_regprocedure('pg_logical_emit_message(boolean, text, text)')), 'execute') then 'message'
  when current_setting('transaction_read_only')::boolean then 'message'
  when has_column_privilege('{{schema}}.outbox'::text, 'event_id', 'insert') then 'event'
  when has_any_column_privilege('{{schema}}.outbox_shard'::text, 'update') then 'lock'
  else 'message'
end
