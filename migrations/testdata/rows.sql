-- Rows for the tables of version 13, with each kind of decision that an operator can make.
insert into millrace.outbox (event_id, topic, partition_key, payload) select 'e' || n, 'orders', 'k' || n, 'x' from generate_series(1, 4) n;
insert into millrace.outbox_receipt_batch (shard, bucket, positions, kafka_partitions, kafka_offsets, attempts, claim_version)
select shard, 0, array[position], '{0}', '{0}', '{1}', 1 from millrace.outbox where event_id = 'e1';
insert into millrace.outbox_parked (shard, position, event_id, topic, partition_key, state, blocks, owner)
select shard, position, event_id, topic, partition_key, case event_id when 'e2' then 'discarded' else 'quarantined' end, event_id = 'e3', 'ann'
  from millrace.outbox where event_id in ('e2', 'e3');
insert into millrace.outbox_lane (shard, topic, frontier_snapshot, frontier_position, held, reason) values (0, 'parcels', '1:1:', 0, true, 'paused');
insert into millrace.outbox_pause (topic, aggregate_type, aggregate_id, reason, actor)
values ('parcels', null, null, 'why', 'ann'), (null, 'order', '7', 'why', 'ann');
insert into millrace.outbox_topic (topic, partitions) values ('orders', 6);
insert into millrace.outbox_cleaned (topic, kafka_partition, judged_below) values ('orders', 0, 5);
insert into millrace.inbox (consumer, event_id, state, topic, payload_hash, headers, due_at, owner, corrected_by)
select 'billing', state, state, 'orders', 'h', '{}', case state when 'parked' then now() end, 'ann', case state when 'superseded' then 'e4' end
  from unnest('{done,parked,blocked,dead,superseded,discarded}'::text[]) state;
insert into millrace.inbox_duplicate (consumer, event_id, kind, topic) values ('billing', 'done', 'duplicate', 'orders');
insert into millrace.external_effect (consumer, event_id, step, idempotency_key, state) values ('billing', 'dead', 'charge', 'k', 'done');
insert into millrace.audit (actor, action, subject, reason, detail) values ('ann', 'outbox.discard', 'é2', 'why', '{"event_id": "é2"}');
insert into millrace.replay (id, state, filter, actor, reason, per_second, max_error_ratio) values (gen_random_uuid(), 'done', '{}', 'ann', 'why', 1, 1);
insert into millrace.replay_event (replay_id, n, consumer, event_id, deaths) select id, 1, 'billing', 'dead', 1 from millrace.replay;
insert into millrace.ledger_run (id, state, snapshot, lsn, anchor, watermark, plan) values (gen_random_uuid(), 'running', '1:1:', '0/0', 'a', now(), '{}');
insert into millrace.ledger_part (run_id, pass, name) select id, 'event', '0' from millrace.ledger_run;
insert into millrace.ledger_seen (run_id, block, bits) select id, 0, repeat('x', 1024)::bytea from millrace.ledger_run;
insert into millrace.ledger_finding (run_id, kind, subject) select id, 'extra_in_topic', 'orders/0/7' from millrace.ledger_run;
insert into millrace.ledger_explanation (kind, subject, event_id, reason, actor) values ('extra_in_topic', 'orders/0/7', 'stray', 'why', 'ann');
insert into millrace.ledger_repair (id, run_id, state, actor, reason, per_second) select id, id, 'running', 'ann', 'why', 1 from millrace.ledger_run;
insert into millrace.ledger_resend (repair_id, n, event_id, shard, position, found_at) select id, 1, 'e1', 0, 1, now() from millrace.ledger_repair;
insert into millrace.retention_consumer (consumer, topic, forgotten_at, returned) values ('billing', 'orders', now(), true);
update millrace.ledger_control set cleaned_until = '2020-01-01', consumed_until = '2020-01-02', restored_until = '2020-01-03';
do $$ begin
  if to_regclass('millrace.inbox_skip') is not null then
    insert into millrace.inbox_skip values ('billing', 'orders', '00', 0, 3, 7, 'reset');
    insert into millrace.inbox_purged values ('billing', 'orders', '00', 0, 2);
  end if;
end $$;
do $$ begin
  if to_regclass('millrace.ledger_history') is not null then
    insert into millrace.ledger_history (id, kind, subject, detail, found_at, state, first_run) values (1, 'extra_in_topic', 'orders/0/7', '', now(), 'open', 1);
  end if;
end $$;
do $$ begin
  if to_regclass('millrace.inbox_stuck') is not null then
    insert into millrace.inbox_stuck (consumer, event_id, subscription, message_uuid, topic, payload_hash, state, since, lease_until)
    values ('billing', 'e1', gen_random_uuid(), 'u', 'orders', 'h', 'nacked', now(), now());
    insert into millrace.outbox_copy values ('00000000-0000-5000-8000-', 'e1');
  end if;
end $$;

-- Every other table, of any version, gets a row made from its columns' types. If a constraint refuses that row, insert one above.
do $$
declare
  t regclass;
  filled boolean;
begin
  for t in select oid from pg_class where relnamespace = 'millrace'::regnamespace and relkind = 'r' and relname <> 'incarnation' loop
    execute format('select exists (select from %s)', t) into filled;
    continue when filled;
    execute (select format(case count(*) when 0 then 'insert into %s default values' else 'insert into %s (%s) values (%s)' end,
                           t, string_agg(quote_ident(attname), ', '),
                           string_agg(quote_literal(case when typname = 'uuid' then gen_random_uuid()::text when typcategory = 'D' then 'now'
                                                         when typcategory = 'A' or typname = 'jsonb' then '{}' else '1' end), ', '))
               from pg_attribute join pg_type y on y.oid = atttypid
              where attrelid = t and attnum > 0 and attnotnull and not atthasdef and attidentity = '');
  end loop;
end $$;
