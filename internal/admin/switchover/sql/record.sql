-- Records the carrier, with an audit entry. Writers are locked out. $1 carrier, $2 the carrier before, $3 actor, $4 reason, $5 unsent
-- events. No rows. Index: outbox_shard_position_key, one probe a shard.
with recorded as (
  update {{schema}}.outbox_carrier
     set carrier = $1::text, since = {{schema}}.clock(),
         closed_at = case when $1::text = 'relay' and current_setting('wal_level') = 'logical' then pg_current_wal_insert_lsn() else closed_at end,
         carried_until = greatest(carried_until, (select max((select max(o.position) from {{schema}}.outbox o where o.shard = s.shard))
                                                    from {{schema}}.outbox_shard s))
  returning publication, slot
), placed as ( -- Debezium has Java's partitioner, and relays must continue with it
  insert into {{schema}}.outbox_kafka (partitioner, assumed) values ('java', false)
  on conflict (one) do update set partitioner = 'java', assumed = false
)
insert into {{schema}}.audit (actor, action, subject, reason, detail)
select $3::text, 'carrier.switch', $1::text, $4::text,
       jsonb_build_object('from', $2::text, 'to', $1::text, 'publication', publication, 'slot', slot, 'unsent', $5::bigint)
  from recorded
