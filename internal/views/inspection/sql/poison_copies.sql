-- Lists the poison copies of an event. An erased copy has lost its handler and its error.
-- $1 event_id, $2 its header.CopyPrefix, $3 most copies.
-- Rows: event_id, time, topic, whether it has left the topic of its failure, handler, error; the newest first. Index: outbox_pkey.
select event_id, created_at, topic, (metadata ->> 'topic_poisoned' <> topic) is true,
       coalesce(metadata ->> 'handler_poisoned', ''), coalesce(metadata ->> 'reason_poisoned', '')
  from {{schema}}.outbox
 where event_id > $2::text and event_id < $2::text || 'g' and metadata ->> 'millrace_poisoned_id' = $1::text
 order by created_at desc
 limit $3::integer
