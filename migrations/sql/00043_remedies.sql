-- The step after a move also raises the sequences, and a refill can take back what nobody reads.

-- +goose Up
-- After an earlier move by logical replication, this migration could not be recorded otherwise.
-- +goose StatementBegin
do $$ begin
  perform setval('{{schema}}.schema_version_id_seq', max(id)) from {{schema}}.schema_version
   having max(id) > coalesce(pg_sequence_last_value('{{schema}}.schema_version_id_seq'), 0);
end $$;
-- +goose StatementEnd

-- Lists each sequence with the last number that it has handed out, and the highest number in use. Unless it is thorough, it reads
-- only the newest receipts and the unfinished inbox rows. Every role may call it, because it reveals no event.
-- +goose StatementBegin
create function {{schema}}.sequences_in_use(thorough boolean) returns table (name regclass, handed_out bigint, highest bigint)
language plpgsql security definer set search_path = pg_catalog, pg_temp set jit = off as $$
begin
  return query
  select u.name::regclass, coalesce(pg_sequence_last_value(u.name::regclass), 0), coalesce(u.highest, 0)
    from (values
      ('{{schema}}.audit_id_seq', (select max(id) from {{schema}}.audit)),
      ('{{schema}}.inbox_duplicate_id_seq', (select max(id) from {{schema}}.inbox_duplicate)),
      ('{{schema}}.inbox_sequence', greatest((select max(sequence) from {{schema}}.inbox where thorough),
                                  (select max(sequence) from {{schema}}.inbox where state in ('parked', 'blocked')),
                                  (select max(sequence) from {{schema}}.inbox where state = 'dead'))),
      ('{{schema}}.ledger_finding_id_seq', greatest((select max(id) from {{schema}}.ledger_finding), (select max(id) from {{schema}}.ledger_history))),
      ('{{schema}}.ledger_run_number_seq', greatest((select max(number) from {{schema}}.ledger_run),
                                         (select max(greatest(first_run, end_run)) from {{schema}}.ledger_history))),
      ('{{schema}}.ledger_tally_id_seq', (select max(id) from {{schema}}.ledger_tally)),
      ('{{schema}}.outbox_parked_entry_seq', (select max(entry) from {{schema}}.outbox_parked)),
      -- A frontier remembers the positions of events that retention has deleted.
      ('{{schema}}.outbox_position_seq', (
        select max(greatest(s.frontier_position, (select o.position from {{schema}}.outbox o where o.shard = s.shard order by o.position desc limit 1)))
          from {{schema}}.outbox_shard s)),
      ('{{schema}}.outbox_receipt_batch_id_seq', greatest((select max(id) from {{schema}}.outbox_receipt_batch where thorough), (
        select max((select b.id from {{schema}}.outbox_receipt_batch b where b.shard = s.shard order by b.bucket desc, b.id desc limit 1))
          from {{schema}}.outbox_shard s))),
      ('{{schema}}.outbox_timer_id_seq', (select max(id) from {{schema}}.outbox_timer)),
      ('{{schema}}.schema_version_id_seq', (select max(id) from {{schema}}.schema_version))) u(name, highest);
end
$$;
-- +goose StatementEnd
grant execute on function {{schema}}.sequences_in_use(boolean) to public;

alter function {{schema}}.renew_transaction_ids() rename to renew_rows;

-- The one step after a move. It adapts the transaction ids, and raises the sequences, which logical replication does not copy.
-- It returns how many rows it has rewritten. The owner calls it.
-- +goose StatementBegin
create function {{schema}}.renew_transaction_ids() returns bigint language plpgsql set search_path = pg_catalog, pg_temp as $$
declare
  -- The frontiers are read before renew_rows lowers them. But setval comes last, because it gives the transaction an id,
  -- and a frontier's snapshot must be older than that id.
  behind constant jsonb := (select jsonb_object_agg(name, highest) from {{schema}}.sequences_in_use(true) where handed_out < highest);
  renewed constant bigint := {{schema}}.renew_rows();
begin
  perform setval(key::regclass, greatest(value::bigint, pg_sequence_last_value(key::regclass))) from jsonb_each_text(behind);
  return renewed;
end
$$;
-- +goose StatementEnd
revoke all on function {{schema}}.renew_transaction_ids() from public;

-- Deletes the rows that refills have added since a time, frees their keys, and returns the number of rows. It deletes none if
-- one of them is claimed. A row that the broker has delivered has a record_time, and stays.
-- +goose StatementBegin
create function {{schema}}.withdraw_refill(of_consumer text, of_topic text, added_since timestamptz) returns bigint
language plpgsql security definer set search_path = pg_catalog, pg_temp set enable_seqscan = off set jit = off as $$
declare
  withdrawn bigint;
  keys bytea[];
  freed bytea;
  next_id text;
begin
  perform from {{schema}}.inbox_key where consumer = of_consumer and topic = of_topic order by key_hash for update;
  with added as materialized (
    select event_id, claim from {{schema}}.inbox
     where consumer = of_consumer and topic = of_topic and state in ('parked', 'blocked')
       and created_at >= added_since and record_time is null and attempts = 0 and rounds < 0
       for update
  ), gone as (
    delete from {{schema}}.inbox
     where consumer = (select of_consumer) and event_id = any(array(select event_id from added)) and not exists (select from added where claim > 0)
    returning key_hash
  )
  select count(*), coalesce(array_agg(distinct key_hash) filter (where key_hash is not null), '{}') into withdrawn, keys from gone;
  foreach freed in array keys loop
    select event_id into next_id from {{schema}}.inbox
     where consumer = of_consumer and topic = of_topic and key_hash = freed and state in ('parked', 'blocked')
     order by state = 'blocked', sequence limit 1;
    if found then
      update {{schema}}.inbox set state = 'parked', due_at = {{schema}}.clock(), updated_at = {{schema}}.clock()
       where consumer = (select of_consumer) and event_id = next_id and (state = 'blocked') is true;
    else
      delete from {{schema}}.inbox_key where consumer = of_consumer and topic = of_topic and key_hash = freed;
    end if;
  end loop;
  return withdrawn;
end
$$;
-- +goose StatementEnd
revoke all on function {{schema}}.withdraw_refill(text, text, timestamptz) from public;

-- +goose Down
drop function {{schema}}.withdraw_refill, {{schema}}.renew_transaction_ids, {{schema}}.sequences_in_use;
alter function {{schema}}.renew_rows() rename to renew_transaction_ids;
