-- Reads the last errors of the named events, or of those that match a filter.
-- $1 to $11: see filter.sql. $12 consumers, $13 event_ids of named events; $14 whether the filter selects.
-- Rows: consumer, topic, fingerprint, last error. Indexes: inbox_pkey, and as in list.sql.
select consumer, topic, coalesce(fingerprint, 'none'), coalesce(last_error, '')
  from unnest($12::text[], $13::text[]) u(consumer, event_id)
  join {{schema}}.inbox using (consumer, event_id)
 where state in ('dead', 'parked', 'blocked')
union all
select consumer, topic, coalesce(fingerprint, 'none'), coalesce(last_error, '')
  from {{schema}}.inbox
 where $14::boolean and state in ({{state}}) and {{filter}}
