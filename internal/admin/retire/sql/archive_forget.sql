-- Deletes the record of an archive, and writes an audit entry.
-- $1 directory, $2 actor, $3 reason, $4 only look. One row: the directories that were recorded before. Index: none, there are few.
with forgotten as (
  delete from {{schema}}.retention_archive where directory = $1::text and not $4::boolean returning directory
), noted as (
  insert into {{schema}}.audit (actor, action, subject, reason)
  select $2::text, 'retention.forget_archive', directory, $3::text from forgotten
)
select array(select directory from {{schema}}.retention_archive order by directory)::text
