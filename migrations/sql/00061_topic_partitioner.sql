-- Lets a topic keep another partitioner than its outbox. This migration locks outbox_topic briefly, which has one row for each topic.

-- +goose Up

-- A relay of 0.14.0 would move the keys of such a topic, but it holds a topic whose confirmed number of partitions is wrong. So the
-- number is stored with 1,000,000,000 added. The constraint refuses that release's "outbox confirm", whose error shows the name.
alter table {{schema}}.outbox_topic
  add column partitioner text collate "C" check (partitioner in ('java', 'sarama', 'librdkafka')), -- null: the outbox's
  add constraint keys_would_move_so_use_millrace_0_15_or_later check (partitioner is null or partitions > 1000000000);

-- +goose Down
alter table {{schema}}.outbox_topic drop column partitioner;
