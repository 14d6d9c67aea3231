-- Reads the latest 1000 audit entries of one event, from outbox and inbox. Operators write them, and relays do under a policy.
-- $1 event_id. Rows: at, actor, action, reason, detail, oldest first.
select at, actor, action, reason, detail
  from (select id, at, actor, action, reason, detail::text from {{schema}}.audit
         where subject = $1::text or detail ->> 'event_id' = $1::text collate "C" order by id desc limit 1000) a
 order by id
