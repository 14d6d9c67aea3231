-- Makes this transaction's commit wait until the synchronous standby has all earlier commits.
--
-- PostgreSQL waits only if the transaction has an id and has written WAL (RecordTransactionCommit). So this makes one write and rolls
-- it back, which also hides it from logical decoding. It tries three writes in order, and stops at the first that the role may make.
-- Every role may emit a message, even in a read-only transaction. Where that right is revoked, the others serve a writer and a relay.
do $$
declare
  write text;
begin
  if not {{has_standby}} then
    return;
  end if;
  perform set_config('synchronous_commit', 'on', true) where current_setting('synchronous_commit') = 'off';
  foreach write in array array[
    $w$ select pg_logical_emit_message(true, 'millrace', '') $w$,
    $w$ insert into {{schema}}.outbox (event_id, topic) values (gen_random_uuid(), 'lookup') $w$,
    $w$ select from {{schema}}.outbox_shard limit 1 for key share $w$]
  loop
    begin
      execute write;
      raise no_data_found;
    exception
      when no_data_found then return;
      when insufficient_privilege or read_only_sql_transaction then continue;
    end;
  end loop;
  raise insufficient_privilege using message = 'to wait for the standby, this role needs the right to execute pg_logical_emit_message';
end
$$
