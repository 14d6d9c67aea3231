-- Deletes the pending rows from the locked table, and the copies of rows that the old forwarder has sent meanwhile.
-- One row: rows taken, a problem of one of them or '', the topics of all copies. Index: outbox_pkey.
-- Watermill's offset is not raised instead. It contains a transaction id, and Watermill skips rows with a lower id. After a
-- rollback, a raised offset could hide the rows of a transaction that began before the import.
with taken as (
  delete from {{table}} m where {{pending}} returning m."offset"
), copies as materialized (
  select c.*, t."offset" is not null as taken from pg_temp.adopt_copied c full join taken t using ("offset")
), sent as (
  delete from {{schema}}.outbox o where o.event_id = any(array(select event_id from copies where not taken))
)
select count(*) filter (where taken), coalesce(min('row ' || "offset" || ': ' || problem) filter (where taken), ''),
       coalesce(array_agg(distinct topic) filter (where problem is null), '{}')::text
  from copies
