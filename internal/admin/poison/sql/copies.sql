-- Lists the poison messages of some events, also those that were published again.
-- $1 event_ids, $2 for each a prefix of its poison messages' ids. Rows: the original's event_id, the message's, time, topic, the topic
-- of the failure, handler, whether PoisonQueue has published it, the type of the failed handler's subscriber; the oldest first.
-- Index: outbox_pkey.
select wanted.original, o.event_id, o.created_at, o.topic,
       coalesce(o.metadata ->> 'topic_poisoned', ''), coalesce(o.metadata ->> 'handler_poisoned', ''), {{poison}},
       coalesce(o.metadata ->> 'subscriber_poisoned', '')
  from unnest($1::text[], $2::text[]) wanted (original, prefix)
 cross join lateral (
       select event_id, created_at, topic, metadata from {{schema}}.outbox
        where event_id > wanted.prefix and event_id < wanted.prefix || 'g' offset 0) o
 where o.metadata ->> 'millrace_poisoned_id' = wanted.original
 order by o.created_at
