-- Reads the edits that operators made to the metadata of sent events, as records.sql does.
-- $1 event_ids. Rows: event_id, the override. Index: audit_event_id_idx.
select u.event_id, jsonb_object_agg(e.key, e.value)::text
  from unnest($1::text[]) as u(event_id)
 cross join lateral (
       select distinct on (d ->> 'field') substr(d ->> 'field', length('metadata.') + 1) as key, d -> 'after' as value
         from {{schema}}.audit l
        cross join lateral jsonb_array_elements(l.detail -> 'differences') d
        where l.detail ->> 'event_id' = u.event_id collate "C" and l.action = 'outbox.edit' and d ->> 'field' like 'metadata.%'
        order by d ->> 'field', l.id desc) e
 group by u.event_id
