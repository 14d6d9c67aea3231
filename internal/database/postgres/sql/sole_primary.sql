-- Says whether a recent COMMIT on this address had no synchronous standby to wait for. After a failover, another server answers, and it
-- may have no standby either. So the server must have run since before that COMMIT, and must not have been a standby since its start.
-- The placeholder is the greatest possible age of that COMMIT, in milliseconds. One row. Every role may run it.
select current_setting('synchronous_standby_names') = '' and not pg_is_in_recovery()
   and pg_last_wal_receive_lsn() is null -- it keeps its value after a promotion
   and pg_postmaster_start_time() < clock_timestamp() - %d * interval '1 millisecond'
