-- Asks each process that has noted an event to set it aside.
-- $1 consumer, $2 event_id, $3 whether to write the audit, $4 actor, $5 reason, $6 topic.
-- One row: the state of the event's inbox row, or ''. Indexes: inbox_stuck_pkey, inbox_pkey.
with ordered as (
  update {{schema}}.inbox_stuck set set_aside_at = {{schema}}.clock()
   where consumer = $1::text and event_id = $2::text and set_aside_at is null
), audited as (
  insert into {{schema}}.audit (actor, action, subject, reason, detail)
  select $4::text, 'inbox.set_aside', $1::text || '/' || $2::text, $5::text,
         jsonb_build_object('consumer', $1::text, 'event_id', $2::text, 'topic', $6::text)
   where $3::boolean
)
select coalesce((select state from {{schema}}.inbox where consumer = (select $1::text) and event_id = $2::text), '')
