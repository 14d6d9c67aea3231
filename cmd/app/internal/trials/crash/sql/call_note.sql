-- Notes a call as its provider sees it: whether the key's previous event is unfinished, and whether the call has an outcome already.
-- $1 event_id, $2 idempotency key, $3 event_id of the key's previous event, or empty. No rows.
-- The answer takes a while, so that a fault meets running calls. The checks still see the statement's start.
insert into {{journal}}.call (event_id, key, early, needless)
select $1::text, $2::text,
       $3::text <> '' and not exists (select from {{journal}}.effect where event_id = $3::text),
       exists (select from {{schema}}.external_effect where event_id = $1::text and state = 'done')
  from pg_sleep(0.05)
