-- Says what keeps a slot behind the standbys. $1 slot. One row: whether the server has failover slots, whether this is one or is
-- missing, and synchronized_standby_slots. PostgreSQL has the column and the setting from version 17.
select current_setting('server_version_num')::integer >= 170000,
       coalesce((select (to_jsonb(s) ->> 'failover')::boolean from pg_replication_slots s where s.slot_name = $1::text), true),
       coalesce(current_setting('synchronized_standby_slots', true), '')
