-- Says what this role may read. A refused statement would abort the caller's transaction.
-- No parameters. One row: whether it may read poison messages, the list of those with derived ids, and refills. Indexes: the catalog's.
with readable as materialized (
  select wanted.relation || '.' || attname as name
    from unnest(array['outbox', 'outbox_copy', 'inbox', 'inbox_topic', 'audit']) wanted (relation)
    join pg_attribute on attrelid = to_regclass('{{schema}}.' || wanted.relation)
   where has_column_privilege(attrelid, attnum, 'SELECT')
)
select names @> '{outbox.metadata}',
       names @> '{outbox_copy.original}',
       names @> '{inbox.handled_before, inbox.skip, inbox_topic.consumer, audit.detail}'
  from (select array(select name::text from readable) as names) r
