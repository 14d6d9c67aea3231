-- Reads a page of the audit, the newest entry first.
-- $1 id before which it begins, $2 rows. Rows: id, time, actor, action, subject, reason, event_id or ''. Index: audit_pkey.
select id, at, actor, action, subject, reason, coalesce(detail ->> 'event_id', '')
  from {{schema}}.audit where id < $1::bigint order by id desc limit $2::integer
