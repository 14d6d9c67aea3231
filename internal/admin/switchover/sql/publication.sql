-- Makes the recorded publication, without tables, if it is missing. The outbox's owner must own it, because a restore alters it.
-- No parameters, no rows.
do $$
declare
  publication constant text := (select c.publication from {{schema}}.outbox_carrier c);
  owner constant regrole := (select relowner from pg_catalog.pg_class where oid = '{{schema}}.outbox'::regclass);
begin
  if not exists (select from pg_catalog.pg_publication where pubname = publication) then
    execute pg_catalog.format('create publication %I with (publish = ''insert'')', publication);
  end if;
  execute pg_catalog.format('alter publication %I owner to %s', publication, owner);
end
$$
