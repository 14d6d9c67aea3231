-- Reads an operator's order to halt a repair. $1 repair_id. Rows: whether to cancel, actor, reason; or none. Index: job_halt_pkey.
select cancel, actor, reason from {{schema}}.job_halt where job_id = $1::uuid
