-- Reads the outbox's highest position, the forgotten and paused consumers, which events do not wait for which consumer, and about
-- how many rows the inbox has.
-- One row: JSON {top, forgotten: [{consumer, topic}], paused, bounds: [{consumer, topic, waived_until, new_at, starts}], inbox_rows}.
-- Index: outbox_shard_position_key.
with known as materialized (select * from {{schema}}.inbox_consumer)
select json_build_object(
         'top', (select max((select max(o.position) from {{schema}}.outbox o where o.shard = s.shard)) from {{schema}}.outbox_shard s),
         'forgotten', (select json_agg(f) from (select consumer, topic from known where gone) f),
         'paused', (select json_agg(consumer) from {{schema}}.inbox_pause),
         'bounds', (select json_agg(b) from (
             select consumer, topic, waived_until, new_at, starts from known where coalesce(waived_until, new_at) is not null) b),
         'inbox_rows', (select reltuples::bigint from pg_class where oid = '{{schema}}.inbox'::regclass))::text
