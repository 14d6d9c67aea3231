-- Finds the stored events that conflict with events that were just refused.
-- $1 event_id text[], $2 topic text, $3 aggregate_type text[] ('' = none), $4 aggregate_id text[], $5 aggregate_version
-- bigint[], $6 event_type text[], $7 whether to read in a serializable transaction too; otherwise it gets no rows.
-- One row for each event, in the order given: the conflicting event_id, or null. A conflict on event_id takes precedence.
-- Indexes: outbox_pkey, outbox_aggregate_version_key.
select {{schema}}.conflicting_event(u.event_id, u.aggregate_type, u.aggregate_id, u.aggregate_version, $2::text, u.event_type)
  from unnest($1::text[], $3::text[], $4::text[], $5::bigint[], $6::text[])
       with ordinality u(event_id, aggregate_type, aggregate_id, aggregate_version, event_type, n)
 where $7::boolean or current_setting('transaction_isolation') <> 'serializable'
 order by u.n
