-- Says what a peer is. Migration 19 began to record purges. If it came within an hour of the first, nothing was purged before it.
-- One row: JSON {format, identity, standby, untraced_until}. Index: none.
select json_build_object(
         'format', coalesce(max(version_id), 0), 'standby', pg_is_in_recovery(), 'identity', ({{identity}}),
         'untraced_until', case when max(tstamp) filter (where version_id = 19) > min(tstamp) + interval '1 hour'
                                then max(tstamp) filter (where version_id = 19) end)::text
  from {{schema}}.schema_version
