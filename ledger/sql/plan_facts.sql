-- Reads the outbox's highest position, the forgotten consumers, and about how many rows the inbox has.
-- One row: JSON {top, forgotten: [{consumer, topic}], inbox_rows}. Index: outbox_shard_position_key.
select json_build_object(
         'top', (select max((select max(o.position) from {{schema}}.outbox o where o.shard = s.shard)) from {{schema}}.outbox_shard s),
         'forgotten', (select json_agg(f) from (select consumer, topic from {{schema}}.retention_consumer where forgotten_at is not null and not returned) f),
         'inbox_rows', (select reltuples::bigint from pg_class where oid = '{{schema}}.inbox'::regclass))::text
