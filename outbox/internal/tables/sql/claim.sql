-- Claims shards that have no live owner. FOR UPDATE makes a takeover wait for, or skip, a running write of the previous owner.
-- The higher claim_version fences that owner's later writes. If the stored frontiers do not hold in this cluster, the shard and
-- its lanes start over, and the relay skips events with a receipt.
-- PostgreSQL locks the latest version of a row, which must be the version that was seen to be free. Another relay may have
-- claimed the shard since, and its lease is not checked again.
-- $1 relay_id, $2 claim_id (made by the claimer beforehand, so that a lost answer can be resolved), $3 at most so many,
-- $4 relay ids seen to be dead though their lease lies in the future, $5 anchor.
-- Rows: shard, claim_version, frontier snapshot, frontier position, whether it was taken over, takeovers without progress,
-- suspect (0 = none) and how often. Indexes: outbox_shard_pkey, outbox_lane_pkey; in another cluster also outbox_xid_position_idx.
with seen as materialized (
  select c.shard, c.claim_version, c.relay_id is not null as taken_over
    from {{schema}}.outbox_shard c
    left join {{schema}}.outbox_relay r on r.relay_id = c.relay_id
   where r.relay_id is null or r.lease_until <= {{schema}}.clock() or r.relay_id = any($4::text[]::uuid[])
), free as materialized (
  select s.shard, seen.taken_over, {{frontier_holds}} as holds
    from {{schema}}.outbox_shard s
    join seen on seen.shard = s.shard and seen.claim_version = s.claim_version
   cross join (select $5::text as anchor) now
   where exists (select from {{schema}}.outbox_relay me where me.relay_id = $1::text::uuid and me.lease_until > {{schema}}.clock())
     and (select {{schema}}.anchor()) = $5::text
   order by s.shard
   limit $3::int
     for update of s skip locked
), lanes as (
  update {{schema}}.outbox_lane l set frontier_snapshot = '1:1:', frontier_position = 0
    from free where l.shard = free.shard and not free.holds
)
update {{schema}}.outbox_shard s
   set relay_id = $1::text::uuid,
       claim_id = $2::text::uuid,
       claim_version = s.claim_version + 1,
       frontier_snapshot = case when free.holds then s.frontier_snapshot else '1:1:' end,
       frontier_position = case when free.holds then s.frontier_position else 0 end,
       takeovers = s.takeovers + free.taken_over::int,
       anchor = $5::text
  from free
 where s.shard = free.shard
returning s.shard, s.claim_version, s.frontier_snapshot::text, s.frontier_position, free.taken_over,
          s.takeovers, coalesce(s.suspect, 0), s.suspect_tries
