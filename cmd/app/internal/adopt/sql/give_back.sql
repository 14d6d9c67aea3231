-- Follows unsent.sql, and moves the events that are due to the old table in their order. $3 whether the table has plain messages.
-- The metadata is put together as in internal/format/stored. Rows affected: the events moved. Index: outbox_pkey.
, unparked as (
  delete from {{schema}}.outbox_parked p using unsent u where (p.shard, p.position) = (u.shard, u.position) and not u.scheduled
), moved as (
  delete from {{schema}}.outbox o using unsent u where o.event_id = u.event_id and not u.scheduled
  returning o.position, coalesce(o.metadata ->> 'event_id', o.event_id) as event_id, u.topic, o.payload, o.created_at,
            jsonb_strip_nulls(jsonb_build_object(
              'event_id', o.event_id, 'event_kind', o.kind, 'event_version', o.event_version::text, 'event_type', nullif(o.event_type, ''),
              'aggregate_type', o.aggregate_type, 'aggregate_id', o.aggregate_id, 'aggregate_version', o.aggregate_version::text,
              'tenant', o.tenant, 'partition_key', nullif(o.partition_key, coalesce(o.aggregate_id, '')))
              || (o.metadata - 'adopted_row') || coalesce(u.metadata_override, '{}')) as metadata
), wrapped as (
  select position, case when $3::boolean and length(own.uuid) <= 36 then own.uuid else gen_random_uuid()::text end as uuid,
         case when $3::boolean then payload
              else convert_to(json_build_object('destination_topic', topic, 'uuid', own.uuid, 'metadata', metadata,
                                                'payload', replace(encode(payload, 'base64'), chr(10), ''))::text, 'UTF8') end as body,
         -- A delayed subscriber never reads a row without this key.
         case when $3::boolean then metadata else jsonb_build_object('_watermill_delayed_until', created_at) end as metadata
    from moved, lateral (select coalesce(metadata ->> 'millrace_uuid', event_id) as uuid) own
)
insert into {{table}} (uuid, payload, metadata, {{state}})
select uuid, {{body}}, metadata::json, {{next}} from wrapped order by position
