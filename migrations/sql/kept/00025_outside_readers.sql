-- Keeps which readers are outside this database.

-- +goose Up
update {{schema}}.retention_consumer c set witness = k.witness
  from {{schema}}.kept_25_reader k where (c.consumer, c.topic) = (k.consumer, k.topic);

-- +goose Down
lock table {{schema}}.retention_consumer;
create table {{schema}}.kept_25_reader as select consumer, topic, witness from {{schema}}.retention_consumer where witness is not null;
