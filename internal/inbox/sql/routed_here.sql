-- A condition of claim.sql and slice_claim.sql. It is false for a row whose type or format only another live process knows. If the
-- headers do not tell the type, the first delivery stores it.
-- $1 consumer, $2 topic. Of this process: $8 its id, $10 the types that it has routes for or null for all, $11 its formats as JSON,
-- $12 its predecessors or null.
(select case when $10::text[] is not null and e.type <> all($10::text[])
             then not exists (select from {{schema}}.inbox_route r
                               where r.consumer = $1::text and r.topic = $2::text
                                 and (e.type = any(r.types) or r.others and (r.process::text = any($12::text[]) and {{has_stopped}}) is not true))
             when e.format > ($11::text::jsonb ->> e.type)::bigint then not {{format_elsewhere}}
             else true end
   from (select coalesce(unrouted_type, nullif(headers ->> 'event_type', ''), headers ->> 'name', '') as type,
                substring(headers ->> 'event_version', '^[0-9]{1,10}$')::bigint as format, $8::uuid as process) e)
