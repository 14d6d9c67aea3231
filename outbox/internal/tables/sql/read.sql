-- Reads what no earlier read has handed out, for all shards of a relay at once, without waiting for any transaction.
-- A frontier (S, P) of a shard says: every event visible in snapshot S at a position up to P has been handed out. Under a
-- new snapshot T this returns the late ones (position <= P, not visible in S) and the new ones (position > P).
--
-- A lane covers one topic of a shard, or all topics that are not excluded. For each lane:
--   $1 shard, $2 position P, $3 group: an index, from 1, into $4 (lanes claimed together share a group)
--   $5 new events wanted (0 = none)
--   $6 the highest position to read, skipping settled and parked events; -1 = no bound and no skipping
--   $10 the only topic or '', $11 the excluded topics, joined by commas
-- For each group: $4 snapshot S, $12 the highest P.
-- Limits: $7 bytes of a new event and $13 of a late one, $8 late rows, $9 rows searched in each transaction or range of them.
--
-- Rows come in any order. One has JSON: snapshot T, anchor, control version, each lane's claim_version and highest position (null
-- without exclusions), and the numbers of late rows and free shards. The others have a record: the lane's number (negative if late), the
-- milliseconds until due or null, and the event. An event above its byte limit has only lane, shard, position and size, and
-- read_large.sql fetches it. Bytes are limited for each row, because a running sum would copy every event twice.
--
-- If a limit cuts late events, the caller must ignore the new ones and use read_late.sql. If $9 cuts, the late events found are
-- not the lowest. Then none is returned, and the number of late rows is $8.
-- The JSON also has the last id of a timer, which spares an idle relay a second poll. It is null for a role without that privilege.
-- If any lane has a bound, the JSON says for each lane where the gap after $6 ends: before the shard's next event.
-- Indexes: outbox_xid_position_idx for late events, outbox_shard_position_key for new ones, outbox_receipt_batch_pkey.
--
-- Statistics can mislead the planner: after a bulk import every row has the same xid. Four things prevent a whole-table scan:
-- lateral joins with a limit, bounds instead of equality on xid, a scalar subquery for the receipt, and a CASE that hides the
-- selectivity of the topic. A late event is fetched with its known xid, so that either index works.
with t as materialized (
  select pg_current_snapshot() as now, {{schema}}.anchor() as anchor
), f as materialized (
  select u.shard, u.position, u.g, u.wanted, u.upto >= 0 as skip, case when u.upto < 0 then 9223372036854775807 else u.upto end as upto,
         nullif(u.topic, '') as topic, string_to_array(u.excluded, ',') as excluded, u.n::int as lane
    from unnest($1::smallint[], $2::bigint[], $3::int[], $5::int[], $6::bigint[], $10::text[], $11::text[]) with ordinality
         u(shard, position, g, wanted, upto, topic, excluded, n)
), range as materialized (
  -- The transactions that may have become visible: those younger than S, and those S lists as running, once they have ended.
  select s.g, s.position, x.first, x.last, row_number() over () as n
    from t, (select n as g, position, snapshot::pg_snapshot from unnest($4::text[], $12::bigint[]) with ordinality s(snapshot, position, n) where position > 0) s
   cross join lateral (
         select pg_snapshot_xmax(s.snapshot) as first, pg_snapshot_xmax(t.now) as last
         union all
         select xip, xip from pg_snapshot_xip(s.snapshot) xip where pg_visible_in_snapshot(xip, t.now)) x
), committed as materialized (
  -- Once a group, by transaction id: a probe that finds nothing as a rule.
  select range.n, range.g, o.*
    from range
   cross join lateral (
         select o.shard, o.position, o.xid, o.topic from {{schema}}.outbox o
          where o.xid >= range.first and o.xid <= range.last and o.position <= range.position
          order by o.xid, o.position
          limit $9::int) o
), late_key as materialized (
  select c.shard, c.position, c.xid, c.lane
    from (select c.shard, c.position, c.xid, f.lane
            from t, committed c
            join f on f.g = c.g and f.shard = c.shard and c.position <= f.position
             and case when f.topic is null then c.topic <> all(f.excluded) else c.topic = f.topic end
           where pg_visible_in_snapshot(c.xid, t.now)
          offset 0) c
   where (select true from {{schema}}.outbox_receipt_batch r where r.shard = c.shard and r.bucket = c.position >> 10 and c.position = any(r.positions) limit 1) is null
     and (select p.position from {{schema}}.outbox_parked p where p.shard = c.shard and p.position = c.position) is null
     and not exists (select from committed group by n having count(*) >= $9::int)
   order by c.position
   limit $8::int
)
select json_build_object(
         'snapshot', t.now::text, 'anchor', t.anchor, 'version', (select version from {{schema}}.outbox_control),
         'timer', (select pg_sequence_last_value(s) from to_regclass('{{schema}}.outbox_timer_id_seq') s where has_sequence_privilege(s, 'select')),
         'free', (select count(*) from {{schema}}.outbox_shard where relay_id is null),
         'claims', (select json_agg((select s.claim_version from {{schema}}.outbox_shard s where s.shard = f.shard) order by lane) from f),
         'highest', (select json_agg((select coalesce(max(o.position), 0) from {{schema}}.outbox o where o.shard = f.shard) order by lane)
                       from f where exists (select from f where excluded <> '{}')),
         'gaps', (select json_agg((select coalesce(min(o.position) - 1, 9223372036854775807) from {{schema}}.outbox o
                                    where o.shard = f.shard and o.position > f.upto) order by lane)
                    from f where exists (select from f where skip)),
         'late', case when exists (select from committed group by n having count(*) >= $9::int) then $8::int else (select count(*) from late_key) end)::text,
       null
  from t
union all
-- Payloads that are stored out of line are not fetched to be measured.
select null, o.record
  from late_key l
 cross join lateral (
       select case when coalesce(octet_length(payload), 0) + pg_column_size(metadata) <= $13::bigint
                   then record_send(row(-l.lane, case when deliver_at is not null and deliver_at > {{schema}}.clock() then ceil(extract(epoch from least(deliver_at, '9999-01-01') - {{schema}}.clock()) * 1000)::bigint end,
                                        {{event}}))
                   else record_send(row(-l.lane, shard, position, 200 + coalesce(octet_length(payload), 0) + pg_column_size(metadata))) end as record
         from {{schema}}.outbox o where o.shard = l.shard and o.position = l.position and o.xid = l.xid offset 0) o
union all
select null, n.record
  from f
 cross join lateral (
       select case when coalesce(octet_length(payload), 0) + pg_column_size(metadata) <= $7::bigint
                   then record_send(row(f.lane, case when deliver_at is not null and deliver_at > {{schema}}.clock() then ceil(extract(epoch from least(deliver_at, '9999-01-01') - {{schema}}.clock()) * 1000)::bigint end,
                                        {{event}}))
                   else record_send(row(f.lane, shard, position, 200 + coalesce(octet_length(payload), 0) + pg_column_size(metadata))) end as record
         from {{schema}}.outbox o
        where o.shard = f.shard and o.position > f.position and o.position <= f.upto
          and case when f.topic is null then o.topic <> all(f.excluded) else o.topic = f.topic end
          and (not f.skip
               or (select true from {{schema}}.outbox_receipt_batch r where r.shard = o.shard and r.bucket = o.position >> 10 and o.position = any(r.positions) limit 1) is null
                  and (select p.position from {{schema}}.outbox_parked p where p.shard = o.shard and p.position = o.position) is null)
        order by o.position
        limit f.wanted) n
 where f.wanted > 0
