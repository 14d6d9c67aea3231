-- Keeps the partitioners of topics. A topic whose real number of partitions was confirmed meanwhile stays with the outbox's.

-- +goose Up
update {{schema}}.outbox_topic t set partitioner = k.partitioner
  from {{schema}}.kept_61_topic k where k.topic = t.topic and t.partitions > 1000000000;

-- +goose Down
lock table {{schema}}.outbox_topic;
-- A kept table stops the scripts of "migrate sql", so it is made only if a topic needs it.
do $$
begin
  if exists (select from {{schema}}.outbox_topic where partitioner is not null) then
    create table {{schema}}.kept_61_topic as select topic, partitioner from {{schema}}.outbox_topic where partitioner is not null;
  end if;
end
$$;
