-- Ends the hold of refill.sql, so the events become due. Skips events that were attempted or are due already.
-- $1 consumer, $2 topic. Index: inbox_key_idx.
update {{schema}}.inbox
   set due_at = {{schema}}.clock(), updated_at = {{schema}}.clock()
 where consumer = $1::text and topic = $2::text and state = 'parked' and sequence < 0
   and attempts = 0 and claim = 0 and due_at > {{schema}}.clock()
