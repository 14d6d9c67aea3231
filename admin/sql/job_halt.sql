-- Stores the order to halt the job that the text before has selected, with an audit row. A cancellation is final.
-- $1 id, $2 whether to cancel, $3 actor, $4 reason, $5 action, $6 kind. Rows affected: 1, or 0 if it was too late. Index: job_halt_pkey.
, ordered as (
  insert into {{schema}}.job_halt as h (job_id, cancel, actor, reason, at)
  select id, $2::boolean, $3::text, $4::text, at from job
      on conflict (job_id) do update set cancel = excluded.cancel, actor = excluded.actor, reason = excluded.reason, at = excluded.at
   where not h.cancel
  returning job_id
)
insert into {{schema}}.audit (actor, action, subject, reason, detail)
select $3::text, $5::text, $6::text || '/' || job_id, $4::text, jsonb_build_object($6::text || '_id', job_id) from ordered
