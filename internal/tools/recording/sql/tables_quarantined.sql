-- Reads the events that were quarantined, skipped by policy, or retried or discarded by an operator.
-- $1 topics. Rows: event_id. Expected plan: all of outbox_parked and the audit's part.
select event_id from {{schema}}.outbox_parked where state in ('quarantined', 'discarded') and topic = any($1::text[])
union
select o.event_id
  from {{schema}}.audit a
  join {{schema}}.outbox o on o.event_id = a.detail ->> 'event_id'
 where a.action in ('outbox.skip', 'outbox.retry', 'outbox.edit', 'outbox.discard') and o.topic = any($1::text[])
