-- Describes the carrier, a publication and a slot. $1 publication and $2 slot: '' = the recorded one, or else $3.
-- One row: JSON with the fields of facts. Reads catalogs and a few rows; index: outbox_parked_quarantined_idx.
with c as (
  select coalesce(c.carrier, 'relay') as carrier, c.since, c.closed_at, c.publication as recorded_publication, c.slot as recorded_slot,
         coalesce(nullif($1::text, ''), c.publication, $3::text) as publication, coalesce(nullif($2::text, ''), c.slot, $3::text) as slot,
         c.broker
    from (select) one left join {{schema}}.outbox_carrier c on true
)
select json_build_object(
         'carrier', c.carrier, 'since', c.since, 'publication', c.publication, 'slot', c.slot, 'broker', c.broker,
         'recorded_publication', c.recorded_publication, 'recorded_slot', c.recorded_slot,
         'recorded_slot_exists', exists (select from pg_replication_slots
                                          where (slot_name, database, plugin) = (c.recorded_slot, current_database(), 'pgoutput')),
         'wal_level', current_setting('wal_level'), 'failover_slots', current_setting('server_version_num')::integer >= 170000,
         'publication_exists', p.oid is not null,
         'inserts_only', p.pubinsert and not (p.pubupdate or p.pubdelete or p.pubtruncate),
         'published', r.oid is not null,
         'filtered', coalesce(to_jsonb(r) ->> 'prqual', to_jsonb(r) ->> 'prattrs') is not null, -- PostgreSQL 14 lacks both columns
         'covered', r.oid is null and exists (select from pg_publication_tables t
                                               where (t.pubname, t.schemaname, t.tablename) = (p.pubname, n.nspname, o.relname)),
         'slot_state', case when s.slot_name is null then 'none' when s.wal_status = 'lost' then 'lost' when s.active then 'active' else 'idle' end,
         'slot_foreign', s.slot_name is not null and (s.database, s.plugin) is distinct from (current_database(), 'pgoutput'),
         'slot_behind', case when s.slot_name is not null and not pg_is_in_recovery() -- a position ahead of the WAL came with a dump
                             then s.confirmed_flush_lsn < c.closed_at and c.closed_at <= pg_current_wal_insert_lsn() end,
         'slot_lag_bytes', case when s.slot_name is not null and not pg_is_in_recovery()
                                then greatest(pg_current_wal_lsn() - s.confirmed_flush_lsn, 0)::bigint end,
         'receipts_by', (select name from {{schema}}.outbox_relay where carrier = 'debezium' and lease_until > {{schema}}.clock()),
         'lost', (select count(*) from {{schema}}.outbox_parked where state = 'quarantined' and stage = 'carrier'))::text
  from c
  join pg_class o on o.oid = '{{schema}}.outbox'::regclass
  join pg_namespace n on n.oid = o.relnamespace
  left join pg_publication p on p.pubname = c.publication
  left join pg_publication_rel r on r.prpubid = p.oid and r.prrelid = o.oid
  left join pg_replication_slots s on s.slot_name = c.slot
