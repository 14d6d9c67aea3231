-- A function runs the relay's most frequent read. It keeps its plan on any pool, also on lib/pq and behind a pooler.

-- +goose Up

-- Returns the events that have committed since the snapshot $1, and the snapshot under which it has read them. Both come from one
-- statement, at every isolation level. outbox/internal/tables/sql/read_recent.sql describes the arguments and the rows.
--
-- The planner's settings are those of the relay's direct connection. A function holds its whole result, and work_mem keeps that out of
-- temporary files. It has its caller's rights and search_path, like the plain statement.
-- +goose StatementBegin
create function {{schema}}.read_recent(text, integer[], bigint[], bigint, integer) returns table (head text, packed bytea) language plpgsql
  set plan_cache_mode = force_generic_plan set jit = off set enable_seqscan = off set enable_bitmapscan = off set work_mem = '16MB' as $$
begin
return query
select json_build_object(
         'snapshot', pg_current_snapshot()::text, 'anchor', {{schema}}.anchor(), 'version', (select version from {{schema}}.outbox_control),
         'timer', (select pg_sequence_last_value(s) from to_regclass('{{schema}}.outbox_timer_id_seq') s where has_sequence_privilege(s, 'select')),
         'claims', array_agg(claim_version), 'shards', array_agg(shard), 'free', count(*) - count(relay_id))::text,
       null
  from {{schema}}.outbox_shard
union all
(select null, e.record
   from (select pg_snapshot_xmax($1::text::pg_snapshot) as first, pg_snapshot_xmax(pg_current_snapshot()) as last
         union all
         select xip, xip from pg_snapshot_xip($1::text::pg_snapshot) xip) range
  cross join lateral (
        select case when lane = 0 or not pg_visible_in_snapshot(xid, (select pg_current_snapshot())) then null
                    when lane < 0 and (
                         (select true from {{schema}}.outbox_receipt_batch r where r.shard = o.shard and r.bucket = o.position >> 10 and o.position = any(r.positions) limit 1)
                         or (select true from {{schema}}.outbox_parked p where p.shard = o.shard and p.position = o.position)) then null
                    when coalesce(octet_length(payload), 0) + pg_column_size(metadata) <= $4::bigint
                    then record_send(row(lane, case when deliver_at is not null and deliver_at > {{schema}}.clock() then ceil(extract(epoch from least(deliver_at, '9999-01-01') - {{schema}}.clock()) * 1000)::bigint end,
                                         shard, position, event_id, topic, aggregate_type, aggregate_id, aggregate_version, event_type, partition_key, created_at,
                                         case when kind <> 'fact' or event_version <> 1 or tenant is not null then record_send(row(kind, event_version, tenant)) end,
                                         nullif(metadata, '{}'), payload))
                    else record_send(row(lane, shard, position, 200 + coalesce(octet_length(payload), 0) + pg_column_size(metadata))) end as record
          from (select o.*, coalesce(($2::int[])[shard + 1], 0) * case when position > ($3::bigint[])[shard + 1] then 1 else -1 end as lane
                  from {{schema}}.outbox o
                 where o.xid >= range.first and o.xid <= range.last
                 order by o.xid, o.position
                 limit $5::int) o) e
  limit $5::int);
end
$$;
-- +goose StatementEnd
revoke all on function {{schema}}.read_recent from public;

-- A role that may fire timers is a relay's.
-- +goose StatementBegin
do $$
declare
  relay regrole;
begin
  for relay in
    select distinct g.grantee from pg_catalog.pg_proc p, pg_catalog.aclexplode(p.proacl) g
     where p.pronamespace = '{{schema}}'::regnamespace and p.proname = 'fire_timers' and g.grantee not in (0, p.proowner)
  loop
    execute pg_catalog.concat('grant execute on function {{schema}}.read_recent to ', relay);
  end loop;
end
$$;
-- +goose StatementEnd

-- +goose Down
drop function {{schema}}.read_recent;
