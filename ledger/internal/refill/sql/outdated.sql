-- Names the running processes of a consumer whose programs cannot handle an event again.
-- $1 consumer, $2 topic. Rows: name. Index: inbox_process_pkey.
select distinct name from {{schema}}.inbox_process
 where consumer = $1::text and topic = $2::text and not repeats and not stopped and seen_at > {{schema}}.clock() - interval '1 minute'
 order by name
