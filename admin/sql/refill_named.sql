-- Finds the places of events, and of a consumer's not_received findings.
-- $1 event_ids, $2 the consumer or null. One row: a JSON list of {shard, position}. Indexes: ledger_history_current_key, outbox_pkey.
select coalesce(json_agg(o), '[]')::text
  from (select unnest($1::text[])
         union all
        select substr(subject, length($2::text) + 2) from {{schema}}.ledger_current where kind = 'not_received' and starts_with(subject, $2::text || '/')) n(event_id)
 cross join lateral (select o.shard, o.position from {{schema}}.outbox o where o.event_id = n.event_id offset 0) o
