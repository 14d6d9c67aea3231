-- Follows unsent.sql. Rows: event_id, topic, payload and metadata of each poison or requeued message. Index: outbox_pkey.
select o.event_id, u.topic, o.payload, jsonb_strip_nulls(o.metadata)::text
  from unsent u join {{schema}}.outbox o using (event_id)
 where o.metadata ? 'topic_poisoned'
