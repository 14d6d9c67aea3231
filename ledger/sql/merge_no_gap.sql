-- Deletes the gaps that failed operations explain. This run's failures are markers among its findings, and are kept for later runs.
-- $1 run_id. Indexes: ledger_finding_subject_key, ledger_failure_pkey.
with gone as (
  delete from {{schema}}.ledger_finding f
   where f.run_id = $1::uuid and f.kind = 'version_gap'
     and (f.state = 'part' or exists (select from {{schema}}.ledger_failure x where x.subject = f.subject offset 0))
  returning f.subject, f.source, f.committed_at, f.state
)
insert into {{schema}}.ledger_failure (subject, source, committed_at)
select subject, source, committed_at from gone where state = 'part'
    on conflict do nothing
