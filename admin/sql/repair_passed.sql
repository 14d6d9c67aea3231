-- Finds the newest events that some keys have in a topic: one ordinary and one scheduled event of each. An event counts if it was sent,
-- unless the run found it missing and no repair has sent it since.
-- $1 run_id, $2 topic, $3 shard, $4 the position after which to look, $5 keys.
-- Rows: event_id, position, key, scheduled, and the rest as in repair_events.sql.
-- Indexes: outbox_shard_position_key, which is read once from $4 on, because no index has the keys. Of some events
-- outbox_receipt_batch_pkey, and ledger_resend_position_idx.
with later as materialized (
  -- The planner takes both lists for short, so it always hashes them.
  select o.partition_key as key, (o.deliver_at > o.created_at) is true as scheduled, array_agg(o.position order by o.position desc) as positions
    from (select o.position, o.partition_key, o.created_at, o.deliver_at from {{schema}}.outbox o
           where o.shard = $3::smallint and o.position > $4::bigint offset 0) o
   where (o.partition_key in (select unnest((select $5::text[])))) is true
     and (o.position in (select unnest(array(
            select f.position
              from {{schema}}.ledger_run r
              join {{schema}}.ledger_listing f on f.run_id = $1::uuid
             where r.id = $1::uuid and f.kind = 'missing_in_topic' and f.shard = $3::smallint and f.position > $4::bigint
               and not exists (select from {{schema}}.ledger_resend x
                                where x.shard = f.shard and x.position = f.position and x.event_id = f.event_id and x.result = 'sent'
                                  and (not pg_visible_in_snapshot(x.xid, r.snapshot) or x.sent_at > r.watermark) offset 0))))) is false
   group by 1, 2
)
select n.event_id, n.position, l.key, l.scheduled, {{due_at}}, n.partition, n."offset", floor(extract(epoch from n.sent_at) * 1000000)::bigint
  from later l
 cross join lateral (
       select o.event_id, p.position, o.created_at, o.deliver_at, r.partition, r."offset", r.sent_at
         from (select $3::smallint as shard, u.position, u.n from unnest(l.positions) with ordinality u(position, n)) p
        cross join lateral {{first_receipt}} r
        cross join lateral (select o.event_id, o.topic, o.created_at, o.deliver_at from {{schema}}.outbox o
                             where o.shard = p.shard and o.position = p.position offset 0) o
        where coalesce(r.topic, o.topic) = $2::text and isfinite(r.sent_at)
        order by p.n limit 1) n
