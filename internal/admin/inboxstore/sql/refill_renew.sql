-- Renews the holds of refill.sql for one consumer and topic.
-- $1 consumer, $2 topic, $3 hold in ms. Rows affected: how many are held. Index: inbox_due_idx.
update {{schema}}.inbox
   set due_at = {{schema}}.clock() + $3::bigint * interval '1 millisecond'
 where consumer = $1::text and topic = $2::text and state = 'parked' and sequence < 0 and attempts = 0 and claim = 0
   and due_at > {{schema}}.clock()
