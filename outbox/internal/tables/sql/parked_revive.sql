-- Makes events due again that were quarantined as crash, once their pause is over. The pause doubles with each attempt. An event
-- that an operator has edited or skipped stays. Only a row that has a key, does not block it and has a revision can have been skipped.
-- It clears the shard's record of such an event, or the next owner would quarantine the event again without sending it.
-- $1 shards, $2 claim_ids, $3 claim_versions: the tokens; $4 anchor; $5 most attempts; $6 milliseconds of the first pause.
-- Rows: shard, position, event_id, and milliseconds until the event is to be looked at again, null if it is due now.
-- Indexes: outbox_shard_pkey, outbox_parked_quarantined_idx, outbox_parked_pkey.
with mine as materialized (
  select s.shard
    from {{schema}}.outbox_shard s
    join unnest($1::smallint[], $2::text[]::uuid[], $3::bigint[]) t(shard, claim_id, claim_version)
      on s.shard = t.shard and s.claim_id = t.claim_id and s.claim_version = t.claim_version
   where (select {{schema}}.anchor()) = $4::text
   order by s.shard
     for key share of s
), waiting as materialized (
  select p.shard, p.position, p.event_id, p.revision,
         p.updated_at + $6::bigint * 2 ^ (p.attempts - 1) * interval '1 millisecond' as due_at
    from mine join {{schema}}.outbox_parked p using (shard)
   where p.state = 'quarantined' and p.error_class = 'crash' and p.attempts between 1 and $5::integer
     and p.topic_override is null and p.metadata_override is null and (p.blocks or p.partition_key is null or p.revision = 0)
), due as materialized (
  select p.shard, p.position, w.due_at
    from waiting w join {{schema}}.outbox_parked p using (shard, position, revision)
   where w.due_at <= {{schema}}.clock()
     for update of p skip locked -- an operator locks rows in another order
), revived as (
  update {{schema}}.outbox_parked p
     set state = 'retrying', due_at = due.due_at, updated_at = {{schema}}.clock()
    from due
   where p.shard = due.shard and p.position = due.position
), cleared as (
  update {{schema}}.outbox_shard s
     set suspect = null, suspect_tries = 0
    from due
   where s.shard = due.shard and s.suspect = due.position
)
select w.shard, w.position, w.event_id,
       case when due.position is null then greatest(ceil(extract(epoch from w.due_at - {{schema}}.clock()) * 1000), 100)::bigint end
  from waiting w left join due using (shard, position)
