-- Puts the name of a customer into every column that erasure covers.
insert into millrace.outbox (event_id, topic, aggregate_type, aggregate_id, aggregate_version, payload, metadata)
values ('sent-{id}', 'customers', 'customer', '{id}', 1, '{name}', '{"{name}": "{name}"}'), ('refused-{id}', 'customers', 'customer', '{id}', 2, '{name}', '["{name}"]');
insert into millrace.outbox_receipt_batch (shard, bucket, positions, kafka_partitions, kafka_offsets, attempts, claim_version)
select shard, 0, array[position], '{0}', array[position], '{1}', 1 from millrace.outbox where event_id = 'sent-{id}';
insert into millrace.outbox_parked (shard, position, event_id, topic, state, blocks, first_error, last_error, metadata_override)
select shard, position, event_id, topic, 'discarded', false, '{name}', '{name}', '{"to": "{name}"}' from millrace.outbox where event_id = 'refused-{id}';
insert into millrace.outbox_timer (topic, event_type, key, due_at, event_id, aggregate_type, aggregate_id, payload, metadata, last_error)
values ('customers', 'reminder', '{id}', now() + interval '1 day', 'timer-{id}', 'customer', '{id}', '{name}', '{"to": "{name}"}', '{name}');
insert into millrace.outbox_pause (aggregate_type, aggregate_id, reason, actor) values ('customer', '{id}', '{name}', 'ann');

insert into millrace.inbox (consumer, event_id, state, topic, payload_hash, payload, headers, first_error, last_error, stack)
values ('billing', 'sent-{id}', 'discarded', 'customers', 'h', '{name}', '{"to": "{name}"}', '{name}', '{name}', '{name}');
insert into millrace.inbox_stuck (consumer, event_id, subscription, message_uuid, topic, payload_hash, state, since, last_error, lease_until)
values ('mailer', 'sent-{id}', gen_random_uuid(), 'u', 'customers', 'h', 'nacked', now(), '{name}', now());
insert into millrace.external_effect (consumer, event_id, step, idempotency_key, state, outcome) values ('mailer', 'sent-{id}', 'mail', 'k', 'done', '{name}');

insert into millrace.replay (id, state, filter, actor, reason, override, stop_reason, per_second, max_error_ratio)
values (md5('replay {id}')::uuid, 'done', '{"error": "{name}"}', 'ann', '{name}', '{name}', 'cancelled by ann: {name}', 1, 1);
insert into millrace.replay_event (replay_id, n, consumer, event_id, deaths) values (md5('replay {id}')::uuid, 1, 'billing', 'sent-{id}', 1);
insert into millrace.job_halt (job_id, cancel, actor, reason) values (md5('replay {id}')::uuid, true, 'ann', '{name}');
insert into millrace.ledger_repair (id, run_id, state, actor, reason, per_second) values (md5('repair {id}')::uuid, gen_random_uuid(), 'done', 'ann', '{name}', 1);
insert into millrace.ledger_resend (repair_id, n, event_id, shard, position, found_at, result, detail)
values (md5('repair {id}')::uuid, 1, 'sent-{id}', 0, 1, now(), 'failed', '{name}');
insert into millrace.ledger_explanation (kind, subject, reason, actor) values ('dead', 'billing/sent-{id}', '{name}', 'ann');

insert into millrace.audit (actor, action, subject, reason, detail) values
  ('ann', 'outbox.edit', 'refused-{id}', '{name}', '{"event_id": "refused-{id}", "differences": [{"field": "state"}, {"field": "metadata.to", "after": "{name}"}]}'),
  ('ann', 'outbox.pause', 'aggregate customer/{id}', '{name}', '{}'),
  ('ann', 'inbox.replay.begin', 'replay/' || md5('replay {id}')::uuid, '{name}', '{"selection": {"error": "{name}"}, "override": "{name}"}'),
  ('ann', 'ledger_repair.begin', 'repair/' || md5('repair {id}')::uuid, '{name}', '{}'),
  ('ann', 'ledger.explain', 'dead/billing/sent-{id}', '{name}', '{"kind": "dead", "subject": "billing/sent-{id}", "event_id": "sent-{id}"}');
