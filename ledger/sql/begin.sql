-- Begins a run and takes its watermark. This is the first statement to see the commits that BeginLockSQL waited for. Sessions are
-- read after the snapshot, so an open transaction that began before the watermark was open at the watermark. A session shows only
-- 32 bits of its transaction id. The other bits come from the snapshot, which is less than 2^31 away.
-- $1 run_id, $2 margin in ms, $3 length of the lease in ms, $4 plan as JSON, $5 WAL position, $6 whether the run is incremental.
-- One row: whether the newest events, receipts or rows of the inbox bear transaction ids from the future. Indexes:
-- outbox_xid_position_idx, outbox_receipt_batch_pkey, inbox_age_idx.
with s as materialized (
  select pg_current_snapshot() as snapshot, pg_snapshot_xmax(pg_current_snapshot())::text::bigint as xmax, $5::text::pg_lsn as lsn,
         {{schema}}.clock() as now
), open as (
  select jsonb_agg(jsonb_build_object('id', o.id, 'pid', o.pid, 'age_ms', o.age_ms, 'application', o.application) order by o.age_ms desc, o.id) as list
    from (select (s.xmax + (a.backend_xid::text::bigint - s.xmax % 4294967296 + 6442450944) % 4294967296 - 2147483648)::text as id, a.pid,
                 coalesce(floor(extract(epoch from s.now - a.xact_start) * 1000), 0)::bigint as age_ms, coalesce(a.application_name, '') as application
            from s, pg_stat_activity a
           where a.datname = current_database() and a.pid <> pg_backend_pid() and a.backend_xid is not null and coalesce(a.xact_start <= s.now, true)
             and a.backend_type is distinct from 'autovacuum worker' -- which writes no operation
           union all
          select p.gid, 0, floor(extract(epoch from s.now - p.prepared) * 1000)::bigint, 'prepared'
            from s, pg_prepared_xacts p
           where p.database = current_database()) o
), before as materialized (
  select id, snapshot, watermark from {{schema}}.ledger_run where state = 'done' order by watermark desc limit 1
), proof as materialized (
  select p.marks, (p.marks ->> 'horizon')::timestamptz as horizon, b.snapshot, b.watermark
    from s, before b join {{schema}}.ledger_proof p on p.run_id = b.id
   where p.lineage = {{schema}}.lineage() and p.xmin = p.xid::xid and b.watermark <= s.now
), horizon as (
  -- What this snapshot cannot see was written after the horizon. Two seconds are left for a time that was taken outside the
  -- transaction. Where a writer's start is hidden from this role, the proof bounds it, or else the margin.
  select greatest(p.horizon, least(s.now, a.began, case when a.hidden or exists (select from pg_prepared_xacts where database = current_database()) then
                                     case when pg_snapshot_xmin(s.snapshot) >= pg_snapshot_xmax(p.snapshot) then p.watermark
                                          else coalesce(p.horizon, s.now - $2::bigint * interval '1 millisecond') end end) - interval '2 seconds') as at
    from s left join proof p on true
   cross join (select min(xact_start) as began, bool_or(backend_xid is not null and xact_start is null) as hidden
                 from pg_stat_activity
                where datname = current_database() and pid <> pg_backend_pid() and backend_type is distinct from 'autovacuum worker') a
), floor as (
  -- Retention may delete proven events from before the floor during the run. Incremental runs may follow each other closely, so they
  -- move it ahead by the longest age of a cleaner. The longest duration, 292 years, means for ever.
  select least(p.watermark, f.at) as at
    from s cross join proof p cross join {{schema}}.ledger_control c
   cross join (select max((policy ->> 'outbox_ms')::bigint) as ms from {{schema}}.retention_cleaner) age
   cross join lateral (select greatest(c.cleaned_until, case when $6::boolean and age.ms < 9e12 then s.now - age.ms * interval '1 millisecond' end) as at) f
   where f.at is not null
), cutoffs as (
  -- An inbox row commits before the cursor passes its event. So this snapshot sees the rows of all events behind the cursors that it sees.
  select jsonb_agg(jsonb_build_object('consumer', c.consumer, 'topic', c.topic, 'at', least(u.at, s.now))) as list
    from s, {{schema}}.inbox_consumer c, {{schema}}.read_until(c.consumer, c.topic) u(at)
   where u.at is not null
), run as (
  insert into {{schema}}.ledger_run (id, state, snapshot, lsn, anchor, watermark, since, events_since, floor, plan, lease_until)
  select $1::uuid, 'running', s.snapshot, s.lsn, {{schema}}.anchor(), s.now,
         -- Start no later than the newest run: later events were not deleted, and no run has checked later operations.
         greatest(case when w.cleaned_until is not null then least(w.cleaned_until + $2::bigint * interval '1 millisecond', b.watermark) end, w.consumed_until),
         w.consumed_until, f.at,
         $4::jsonb || jsonb_build_object('open_transactions', coalesce(open.list, '[]'), 'horizon', h.at, 'base', (select marks from proof),
                                         'cutoffs', (select list from cutoffs), 'log_closed_at', {{schema}}.log_closed_at()),
         {{schema}}.clock() + $3::bigint * interval '1 millisecond'
    from s, open, horizon h, {{schema}}.ledger_control c
    left join before b on true
    left join floor f on true
   cross join lateral (
         select greatest(c.cleaned_until, f.at) as cleaned_until,
                case when c.consumed_until is not null then least(c.consumed_until + $2::bigint * interval '1 millisecond', b.watermark) end as consumed_until) w
)
select {{foreign_ids}}
