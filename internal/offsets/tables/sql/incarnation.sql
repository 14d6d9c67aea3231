-- Changes whenever the database may have lost commits. The anchor shows a restart or a failover. The database's oid shows a copy
-- on the same server, and the table's file a dump that was restored in place. No parameters. One row, from the catalogs.
select concat_ws('/', {{schema}}.anchor(), oid, pg_relation_filenode('{{schema}}.inbox_offset'::regclass)) as incarnation
  from pg_database where datname = current_database()
