-- Reads the newest audit rows of each event. $1 event_ids, $2 most rows of each.
-- Rows: event_id, at, actor, action, reason, detail, oldest first. Indexes: audit_subject_idx, audit_event_id_idx.
select wanted, at, actor, action, reason, detail::text
  from unnest($1::text[]) e(wanted)
 cross join lateral (
       select id, at, actor, action, reason, detail from {{schema}}.audit where subject = e.wanted
        union
       select id, at, actor, action, reason, detail from {{schema}}.audit where detail ->> 'event_id' = e.wanted collate "C"
        order by id desc limit $2::integer) a
 order by id
