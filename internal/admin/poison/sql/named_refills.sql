-- Lists the refills that have named some events by their ids.
-- $1 the audit's subjects, each CONSUMER/TOPIC, $2 event_ids. Rows: event_id, consumer, time; the oldest first. Index: audit_subject_idx.
select named.id, a.detail ->> 'consumer', a.at
  from {{schema}}.audit a
 cross join lateral jsonb_array_elements_text(a.detail -> 'event_ids') named (id)
 where a.subject = any($1::text[]) and a.action = 'ledger.refill' and named.id = any($2::text[])
 order by a.at
