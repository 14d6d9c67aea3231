-- Records which consumers read which topics, and which forgotten consumers returned, before the inbox rows that show it are
-- deleted. A forgotten outside reader that has inbox rows here has moved into this database.
-- No parameters. No rows. Indexes: inbox_age_idx, retention_consumer_pkey.
with returned as (
  update {{schema}}.retention_consumer f set returned = true, witness = null
   where f.forgotten_at is not null and not f.returned and {{returned}}
)
insert into {{schema}}.retention_consumer (consumer, topic)
select consumer, topic from {{schema}}.inbox_topic t
 where not exists (select from {{schema}}.retention_consumer c where c.consumer = t.consumer and c.topic = t.topic)
    on conflict do nothing
