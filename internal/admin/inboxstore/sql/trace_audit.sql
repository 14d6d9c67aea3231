-- Reads the latest 1000 audit rows of one event, from both outbox and inbox.
-- $1 event_id. Rows: at, actor, action, subject, reason, detail, oldest first. Index: audit_subject_idx, audit_event_id_idx.
select at, actor, action, subject, reason, detail
  from (select id, at, actor, action, subject, reason, detail::text from {{schema}}.audit
         where subject = $1::text or detail ->> 'event_id' = $1::text collate "C" order by id desc limit 1000) a
 order by id
