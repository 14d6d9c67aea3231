-- Writes plain events, whose other columns have their defaults. The caller appends the VALUES list.
-- $1 topic, then five parameters for each event.
insert into {{schema}}.outbox (topic, event_id, event_type, partition_key, payload, metadata) values
