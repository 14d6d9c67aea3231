-- Counts the discards that a live relay has yet to carry out. It waits for batches in flight, which may contain the events.
-- $1 event_ids. One row. The requests are read whole.
select count(*)
  from {{schema}}.outbox_discard d
  join {{schema}}.outbox_shard s using (shard)
  join {{schema}}.outbox_relay r using (relay_id)
 where d.event_id = any($1::text[]) and r.lease_until > {{schema}}.clock()
   and not exists (select from {{schema}}.outbox_parked p where p.shard = d.shard and p.position = d.position and p.state = 'discarded')
