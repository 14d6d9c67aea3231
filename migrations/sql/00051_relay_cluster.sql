-- Lets relays see that they send to different Kafka clusters. This migration locks only outbox_relay, which has a row for each relay.

-- +goose Up
alter table {{schema}}.outbox_relay
  add column cluster_id text; -- of its Kafka; null until it has met another relay, or if its publisher does not tell

-- A role that may renew a lease may also store its cluster. PUBLIC gets nothing, and nobody may pass the right on.
-- +goose StatementBegin
do $$
declare
  relay regrole;
begin
  for relay in
    select distinct g.grantee::regrole
      from pg_catalog.pg_attribute a, pg_catalog.aclexplode(a.attacl) g
     where a.attrelid = '{{schema}}.outbox_relay'::regclass and a.attname = 'lease_until' and g.privilege_type = 'UPDATE' and g.grantee <> 0
  loop
    execute pg_catalog.concat('grant update (cluster_id) on {{schema}}.outbox_relay to ', relay);
  end loop;
end
$$;
-- +goose StatementEnd

-- +goose Down
alter table {{schema}}.outbox_relay drop column cluster_id;
