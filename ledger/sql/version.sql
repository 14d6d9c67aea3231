-- Finds the gap in versions below each event of a page. It ignores a gap that a later transaction filled. It also ignores a gap after
-- an event so old that retention may have deleted the next versions.
-- $1 snapshot. The page's ranges: $2 shards, $3 first positions, $4 ends. $5 since or null, $6 the most findings of a gap.
-- One row: JSON {rows, findings}. Indexes: outbox_shard_position_key, and outbox_aggregate_version_key where the page lacks the
-- version below.
with page as materialized (
  select o.*
    from unnest($2::smallint[], $3::bigint[], $4::bigint[]) g(shard, first, next)
   cross join lateral (
         select o.aggregate_type, o.aggregate_id, o.aggregate_version, o.created_at, o.xid
           from {{schema}}.outbox o
          where o.shard = g.shard and o.position >= g.first and o.position < g.next and o.aggregate_version is not null offset 0) o
), alone as materialized (
  select * from page e
   where e.aggregate_version > 1 and pg_visible_in_snapshot(e.xid, (select $1::text::pg_snapshot))
     and not exists (select from page p
                      where (p.aggregate_type, p.aggregate_id, p.aggregate_version) = (e.aggregate_type, e.aggregate_id, e.aggregate_version - 1))
), above as materialized (
  select * from alone e
   where not exists (select from {{schema}}.outbox o
                      where (o.aggregate_type, o.aggregate_id, o.aggregate_version) = (e.aggregate_type, e.aggregate_id, e.aggregate_version - 1) offset 0)
), gaps as (
  select e.aggregate_type, e.aggregate_id, v.version, b.version as version_below, b.created_at as created_below, e.aggregate_version
    from above e
   cross join lateral (
         select o.aggregate_version as version, o.created_at from {{schema}}.outbox o
          where o.aggregate_type = e.aggregate_type and o.aggregate_id = e.aggregate_id and o.aggregate_version < e.aggregate_version
          order by o.aggregate_version desc limit 1) b
   cross join lateral generate_series(b.version + 1, b.version + least(e.aggregate_version - 1 - b.version, $6::bigint)) v(version)
   where $5::timestamptz is null or b.created_at >= $5::timestamptz and b.created_at <= e.created_at -- else it was written afterwards
)
select json_build_object(
         'rows', (select count(*) from page),
         'findings', (select json_agg(json_build_object(
             'kind', 'version_gap', 'subject', aggregate_type || '/' || aggregate_id || '/' || version, 'aggregate_type', aggregate_type,
             'aggregate_id', aggregate_id, 'aggregate_version', version, 'committed_at', created_below,
             'detail', 'missing between versions ' || version_below || ' and ' || aggregate_version)) from gaps))::text
