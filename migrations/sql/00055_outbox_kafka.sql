-- Lets all relays of an outbox use one partitioner and one Kafka cluster. This migration locks no existing table.

-- +goose Up
create table {{schema}}.outbox_kafka (
  one         boolean primary key default true check (one),
  partitioner text collate "C" not null default 'sarama' check (partitioner in ('java', 'sarama')),
  assumed     boolean not null default true, -- no relay has chosen the partitioner, or compared it with the events sent before
  cluster_id  text collate "C" check (cluster_id <> '') -- null until a relay has reached Kafka; 'none' if the brokers report no id
);
create trigger durable before insert or update on {{schema}}.outbox_kafka for each statement execute function {{schema}}.durable();

-- Earlier releases had Java's partitioner by default, and a relay that is registered can send at any moment.
-- The sequence remembers deleted events. Receipts and topics count too, because a move can have left the sequence behind, and
-- pg_sequences hides it from a role without rights.
insert into {{schema}}.outbox_kafka (partitioner, cluster_id)
select case when exists (select from pg_catalog.pg_sequences
                          where sequencename = 'outbox_position_seq' and last_value is not null
                            and pg_catalog.to_regnamespace(pg_catalog.quote_ident(schemaname)) = '{{schema}}'::regnamespace)
              or exists (select from {{schema}}.outbox_receipt_batch) or exists (select from {{schema}}.outbox_topic)
              or exists (select from {{schema}}.outbox_relay)
            then 'java' else 'sarama' end,
       (select min(cluster_id) from {{schema}}.outbox_relay
         where lease_until > {{schema}}.clock() and cluster_id <> '' having count(distinct cluster_id) = 1);

-- Relays, operators and reconciliation get the rights. PUBLIC gets nothing, and nobody may pass a right on.
-- +goose StatementBegin
do $$
declare
  statement text;
begin
  for statement in
    select distinct pg_catalog.concat('grant ', n.added, ' on {{schema}}.outbox_kafka to ', g.grantee::regrole)
      from (values ('outbox_relay', 'lease_until', 'UPDATE',
                    'select, insert (partitioner, assumed, cluster_id), update (partitioner, assumed, cluster_id)'),
                   ('outbox_topic', 'partitions', 'UPDATE', 'select, insert (cluster_id), update (cluster_id)'),
                   ('outbox_topic', 'partitions', 'SELECT', 'select')) n (neighbour, part, held, added)
      join pg_catalog.pg_class c on c.relnamespace = '{{schema}}'::regnamespace and c.relname = n.neighbour
      join pg_catalog.pg_attribute a on a.attrelid = c.oid and a.attname = n.part,
           lateral (values (c.relacl), (a.attacl)) acls (acl), pg_catalog.aclexplode(acl) g
     where g.privilege_type = n.held and g.grantee not in (0, c.relowner)
  loop
    execute statement;
  end loop;
end
$$;
-- +goose StatementEnd

-- +goose Down
drop table {{schema}}.outbox_kafka;
