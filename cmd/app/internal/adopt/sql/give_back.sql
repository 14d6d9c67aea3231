-- Follows unsent.sql, and moves the events that are due to the old table in their order. $3 whether the table has plain messages.
-- Rows affected: the events moved. Index: outbox_pkey.
, unparked as (
  delete from {{schema}}.outbox_parked p using unsent u where (p.shard, p.position) = (u.shard, u.position) and not u.scheduled
), moved as (
  delete from {{schema}}.outbox o using unsent u where o.event_id = u.event_id and not u.scheduled
  returning o.*, u.topic as destination, u.metadata_override as edits
), wrapped as (
  select position, case when $3::boolean then plain_uuid else gen_random_uuid()::text end as uuid,
         case when $3::boolean then payload
              else convert_to(json_build_object('destination_topic', destination, 'uuid', message.uuid, 'metadata', headers,
                                                'payload', replace(encode(payload, 'base64'), chr(10), ''))::text, 'UTF8') end as body,
         -- A delayed subscriber never reads a row without this key.
         case when $3::boolean then headers else jsonb_build_object('_watermill_delayed_until', created_at) end as metadata
    from moved o, {{message}}
)
insert into {{table}} (uuid, payload, metadata, {{state}})
select uuid, {{body}}, metadata::json, {{next}} from wrapped order by position
