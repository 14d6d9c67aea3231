-- Lists the poison messages of an event. An erased message has lost its handler and its error.
-- $1 event_id, $2 the prefixes of its poison messages' ids, $3 most messages.
-- Rows: event_id, time, topic, whether it has left the topic of its failure, handler, error; the newest first. Index: outbox_pkey.
select event_id, created_at, topic, {{poison}},
       coalesce(metadata ->> 'handler_poisoned', ''), coalesce(metadata ->> 'reason_poisoned', '')
  from unnest($2::text[]) prefix
 cross join lateral (
       select event_id, created_at, topic, metadata from {{schema}}.outbox where event_id > prefix and event_id < prefix || 'g' offset 0) o
 where metadata ->> 'millrace_poisoned_id' = $1::text
 order by created_at desc
 limit $3::integer
