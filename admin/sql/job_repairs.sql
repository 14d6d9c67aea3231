-- Lists repairs: see replays.sql. Indexes: ledger_resend_pkey, job_halt_pkey; ledger_repair is read, which has one row for each job.
select r.id::text, 'repair',
       case when r.driven then case when h.cancel then 'cancelling' when not h.cancel then 'stopping' else 'running' end
            when h.cancel then 'cancelled' when r.state = 'done' then 'done' when not h.cancel then 'stopped' else 'interrupted' end,
       'run ' || r.run_id, r.actor, r.reason,
       coalesce(case when h.cancel then 'cancelled' else 'stopped' end || ' by ' || h.actor || ': ' || h.reason, ''),
       r.driven, e.total, e.done, 0, 0, r.created_at, 0
  from (select *, coalesce(lease_until > {{schema}}.clock(), false) as driven
          from {{schema}}.ledger_repair where id = coalesce($1::uuid, id) order by state = 'done', id desc limit $2::integer) r
  left join {{schema}}.job_halt h on h.job_id = r.id
 cross join lateral (
       select count(*) as total, count(*) filter (where result = 'sent') as done from {{schema}}.ledger_resend where repair_id = r.id) e
