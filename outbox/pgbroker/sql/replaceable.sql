-- Reports whether other live processes would take a cursor, and each of them knows all types and formats that the caller knows.
-- $1 consumer, $2 topic, $3 the caller's process. One row. Index: inbox_process_pkey.
select coalesce(bool_and(
         (p.others or not own.others and p.types @> own.types)
         and not exists (select from jsonb_each_text(p.formats) f(type, newest)
                          where (own.others or f.type = any(own.types)) and (f.newest::bigint >= (own.formats ->> f.type)::bigint) is not true)), false)
  from {{schema}}.inbox_process own, {{schema}}.inbox_route r
  join {{schema}}.inbox_process p using (consumer, topic, process)
 where own.consumer = $1::text and own.topic = $2::text and own.process = $3::text::uuid
   and r.consumer = $1::text and r.topic = $2::text and r.process <> own.process and not p.stopped
