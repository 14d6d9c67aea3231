-- A condition: another live process has a route for the type e.type, and has not declared that e.format is too new for it.
-- $1 consumer, $2 topic; e.process is the caller. Index: inbox_process_pkey.
exists (select from {{schema}}.inbox_route r join {{schema}}.inbox_process p using (consumer, topic, process)
         where r.consumer = $1::text and r.topic = $2::text and r.process <> e.process and (r.others or e.type = any(r.types))
           and coalesce((p.formats ->> e.type)::bigint >= e.format, true))
