-- Reads single facts. No parameters. One row: quarantined events up to 10,000, when retention last finished a pass or null.
-- Index: outbox_parked_quarantined_idx.
select (select count(*) from (select from {{schema}}.outbox_parked where state = 'quarantined' limit 10000) q),
       (select succeeded_at from {{schema}}.retention_control)
