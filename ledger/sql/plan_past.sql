-- Says what a run owes to the past.
-- $1 the run_id of its base, or null.
-- One row: JSON {kept_forever, base_whole, base_forgot}: whether all known cleaners keep events for ever, whether the base has proven
-- its old events, and whether the base, made by an older program, lacks an open finding. Index: ledger_finding_subject_key.
select json_build_object(
         'kept_forever', (select min((policy ->> 'outbox_ms')::bigint) >= 9e12 from {{schema}}.retention_cleaner),
         'base_whole', (select whole or events_since is null from {{schema}}.ledger_run where id = $1::uuid),
         'base_forgot', (select number is null from {{schema}}.ledger_run where id = $1::uuid) and exists (
             select from {{schema}}.ledger_current c
              where c.state = 'open' and c.kind not in ('extra_in_topic', 'peer_unreachable')
                -- The subquery hides the run's id. Statistics that lack it would make the planner choose any index.
                and not exists (select from {{schema}}.ledger_finding f where f.run_id = (select $1::uuid) and f.kind = c.kind and f.subject = c.subject offset 0)))::text
