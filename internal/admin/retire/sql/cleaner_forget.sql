-- Deletes the record of a cleaner, and writes an audit entry.
-- $1 name, $2 actor, $3 reason, $4 only look. One row: whether there is such a record. Index: none, there are few.
with known as materialized (
  select policy from {{schema}}.retention_cleaner where name = $1::text
), forgotten as (
  delete from {{schema}}.retention_cleaner c using known where c.policy = known.policy and not $4::boolean
), noted as (
  insert into {{schema}}.audit (actor, action, subject, reason, detail)
  select $2::text, 'retention.forget_cleaner', $1::text, $3::text, policy from known where not $4::boolean
)
select exists (select from known)
