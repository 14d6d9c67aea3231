-- Counts the findings of a run and measures its time so far.
-- $1 run_id. One row: open findings, explained ones, seconds. Index: ledger_finding_pkey.
select (select count(*) from {{schema}}.ledger_finding f where f.run_id = r.id and f.state = 'open'),
       (select count(*) from {{schema}}.ledger_finding f where f.run_id = r.id and f.state = 'explained'),
       extract(epoch from {{schema}}.clock() - r.created_at)::double precision
  from {{schema}}.ledger_run r where r.id = $1::uuid
