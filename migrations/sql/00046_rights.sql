-- What came after version 42 gets the rights of its neighbours, so that an upgrade needs no grants.

-- +goose Up
-- A role that holds the right on the left gets the one on the right. PUBLIC gets nothing, and nobody may pass a right on.
-- +goose StatementBegin
do $$
declare
  statement text;
begin
  for statement in
    with held (object, part, owner, acl) as (
      select c.relname::text, a.attname::text, c.relowner, acl
        from pg_catalog.pg_class c join pg_catalog.pg_attribute a on a.attrelid = c.oid, lateral (values (c.relacl), (a.attacl)) acls (acl)
       where c.relnamespace = '{{schema}}'::regnamespace
      union all
      select proname::text, '', proowner, proacl from pg_catalog.pg_proc where pronamespace = '{{schema}}'::regnamespace
    )
    select distinct pg_catalog.concat('grant ', n.gets, ' to ', g.grantee::regrole)
      from (values
        ('UPDATE', 'inbox', 'claim', 'update (claimed_by, claimed_until) on {{schema}}.inbox'),
        ('UPDATE', 'inbox', 'claim', 'select (at, action, subject) on {{schema}}.audit'),           -- a consumer
        ('UPDATE', 'outbox_shard', 'claim_id', 'select (at, action, subject) on {{schema}}.audit'), -- a relay
        ('INSERT', 'outbox_cleaned', 'judged_below', 'insert (judged_ever) on {{schema}}.outbox_cleaned'),
        ('UPDATE', 'outbox_cleaned', 'judged_below', 'update (judged_ever) on {{schema}}.outbox_cleaned'),
        ('EXECUTE', 'unskip', '', 'execute on function {{schema}}.withdraw_refill'),
        ('EXECUTE', 'first_due', '', 'execute on function {{schema}}.mark_event, {{schema}}.sequences_in_use')
      ) n (privilege, object, part, gets)
      join held h using (object, part), pg_catalog.aclexplode(h.acl) g
     where g.privilege_type = n.privilege and g.grantee not in (0, h.owner)
  loop
    execute statement;
  end loop;
end
$$;
-- +goose StatementEnd

-- +goose Down
-- The rights stay, because the programs of version 45 need them too.
