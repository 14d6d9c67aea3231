-- Reads single facts. No parameters. One row: quarantined events up to 10,000, when retention last finished a pass or null,
-- shards without a live relay. Index: outbox_parked_quarantined_idx.
select (select count(*) from (select from {{schema}}.outbox_parked where state = 'quarantined' limit 10000) q),
       (select succeeded_at from {{schema}}.retention_control),
       (select count(*) from {{schema}}.outbox_shard s
         where not exists (select from {{schema}}.outbox_relay r where r.relay_id = s.relay_id and r.lease_until > {{schema}}.clock()))
