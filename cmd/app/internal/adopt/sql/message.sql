-- Follows the outbox's row o and a column edits in a FROM list. It puts the message together as internal/format/stored does.
-- plain_uuid fits the old table's column uuid.
lateral jsonb_strip_nulls(jsonb_build_object(
  'event_id', o.event_id, 'event_kind', o.kind, 'event_version', o.event_version::text, 'event_type', nullif(o.event_type, ''),
  'aggregate_type', o.aggregate_type, 'aggregate_id', o.aggregate_id, 'aggregate_version', o.aggregate_version::text,
  'tenant', o.tenant, 'partition_key', nullif(o.partition_key, coalesce(o.aggregate_id, '')))
  || (o.metadata - 'adopted_row') || coalesce(edits, '{}')) headers,
lateral (select uuid, case when length(uuid) <= {{uuid_length}} then uuid else gen_random_uuid()::text end as plain_uuid
           from coalesce(headers ->> 'millrace_uuid', headers ->> 'event_id', o.event_id) uuid) message
