-- Takes the shards from their owners, whose reads and writes the higher claim_version fences. The events that Debezium has lost become
-- pending again, for the next carrier. No parameters, no rows. Index: outbox_parked_quarantined_idx.
with lost as (
  delete from {{schema}}.outbox_parked where state = 'quarantined' and stage = 'carrier' returning shard, position
)
update {{schema}}.outbox_shard s
   set relay_id = null, claim_id = null, claim_version = s.claim_version + 1, takeovers = 0, suspect = null, suspect_tries = 0,
       frontier_position = least(s.frontier_position, (select min(l.position) - 1 from lost l where l.shard = s.shard))
