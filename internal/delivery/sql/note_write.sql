-- Notes that this process starts to handle an event. A note of another process counts as a crash. A duplicate gets no note, and loses
-- the note that a crash after its commit has left. The commit does not wait for the disk: a lost note is only an uncounted crash.
-- $1 consumer, $2 event_id, $3 process, $4 crashes at which no note is written, $5 the state that the event's inbox row may have.
-- One row: whether the delivery is a duplicate, and the crashes so far. Index: inbox_pkey, inbox_suspect_pkey.
with known as materialized (
  -- Notes begin with the process, so their plan is often made for an empty inbox. Only inbox_pkey gives this order without a sort.
  select state from (select state from {{schema}}.inbox
                      where consumer = (select $1::text) and event_id between $2::text and $2::text order by event_id limit 1) own
   where state <> $5::text
), counted as materialized (
  select coalesce((select crashes + coalesce(process <> $3::uuid, false)::integer
                     from {{schema}}.inbox_suspect
                    where consumer = $1::text and event_id = $2::text), 0) as crashes,
         set_config('synchronous_commit', 'off', true)
), noted as (
  insert into {{schema}}.inbox_suspect (consumer, event_id, crashes, process)
  select $1::text, $2::text, crashes, $3::uuid from counted where crashes < $4::bigint and not exists (select from known)
      on conflict (consumer, event_id) do update set crashes = excluded.crashes, process = excluded.process, noted_at = excluded.noted_at
), cleared as (
  delete from {{schema}}.inbox_suspect
   where consumer = $1::text and event_id = $2::text and exists (select from known where state <> 'parked')
)
select exists (select from known), crashes from counted
