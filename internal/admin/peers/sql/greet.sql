-- Reads what every other statement depends on. $1 schema.
-- One row: the newest applied migration, a text that differs between any two sets of tables, the server's time.
select coalesce(max(version_id) filter (where is_applied), 0),
       json_build_array(date_part('epoch', pg_postmaster_start_time()), current_database(), $1::text)::text, clock_timestamp()
  from {{schema}}.schema_version
