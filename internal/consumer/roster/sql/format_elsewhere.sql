-- A condition: another live process has a route for the type e.type, and has not declared that e.format is too new for it.
-- to_jsonb lets it run before the migration that adds the column formats. It is false then.
-- $1 consumer, $2 topic; e.process is the caller. Index: inbox_process_pkey.
exists (select from {{schema}}.inbox_route r join {{schema}}.inbox_process p using (consumer, topic, process)
         cross join lateral (select to_jsonb(p) -> 'formats' as formats) known
         where r.consumer = $1::text and r.topic = $2::text and r.process <> e.process and (r.others or e.type = any(r.types))
           and known.formats is not null and coalesce((known.formats ->> e.type)::bigint >= e.format, true))
