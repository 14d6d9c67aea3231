-- Lists refills and rebuilds: see replays.sql. Index: job_halt_pkey; ledger_refill is read, which has one row for each job.
select r.id::text, case when (r.request -> 'new')::boolean then 'rebuild' else 'refill' end,
       case when r.ended then case when h.cancel then 'cancelled' else 'done' end
            when h.cancel then 'cancelling'
            when r.driven then case when not h.cancel then 'stopping' else 'running' end
            when not h.cancel then 'stopped' else 'interrupted' end,
       r.consumer || ' on ' || r.topic, r.actor, r.reason,
       coalesce(case when h.cancel then 'cancelled' else 'stopped' end || ' by ' || h.actor || ': ' || h.reason, ''),
       r.driven, r.total, r.done, 0, 0, r.created_at, 0
  from (select *, coalesce(lease_until > {{schema}}.clock(), false) as driven
          from {{schema}}.ledger_refill where id = coalesce($1::uuid, id) order by ended, id desc limit $2::integer) r
  left join {{schema}}.job_halt h on h.job_id = r.id
