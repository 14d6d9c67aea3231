-- The files of all tables with their indexes, including dead rows and free space. The handlers' entries are left out, because
-- nothing deletes them. No parameters.
-- One row: bytes in all, and those of the table that recognises duplicates.
select sum(bytes), sum(bytes) filter (where relname in ('inbox', 'handled'))
  from (select relname, pg_total_relation_size(relid) as bytes from pg_stat_user_tables where relname not like 'entry\_%') t
