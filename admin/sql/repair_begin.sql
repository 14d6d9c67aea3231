-- Begins a repair. It stores the events in the given order, and an audit entry.
-- $1 repair_id, $2 run_id, $3 actor, $4 reason, $5 events per second, $6 length of the lease in ms. Of the events $7 event_ids,
-- $8 shards, $9 positions, $10 the times of their findings. $11 whether passed events are sent too.
-- One row: the end of the lease.
with begun as (
  insert into {{schema}}.ledger_repair (id, run_id, state, actor, reason, per_second, lease_until)
  values ($1::uuid, $2::uuid, 'running', $3::text, $4::text, $5::float8, {{schema}}.clock() + $6::bigint * interval '1 millisecond')
  returning id, run_id, lease_until
), frozen as (
  insert into {{schema}}.ledger_resend (repair_id, n, event_id, shard, position, found_at)
  select begun.id, c.n, c.event_id, c.shard, c.position, c.found_at
    from begun, unnest($7::text[], $8::smallint[], $9::bigint[], $10::text[]::timestamptz[]) with ordinality c(event_id, shard, position, found_at, n)
), audited as (
  insert into {{schema}}.audit (actor, action, subject, reason, detail)
  select $3::text, 'ledger_repair.begin', 'repair/' || begun.id, $4::text,
         jsonb_build_object('repair_id', begun.id, 'run_id', begun.run_id, 'events', cardinality($7::text[]), 'per_second', $5::float8)
           || case when $11::boolean then '{"override": true}'::jsonb else '{}' end
    from begun
)
select lease_until from begun
