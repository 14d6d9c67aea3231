-- Takes the lease of a call, checks its event and begins its step. The function take_call explains its parameters, from $3 on.
-- $1, $2: idle-in-transaction and lock limits as text with unit. $9 and $17 are milliseconds.
-- One row: the answer, the recorded outcome, and whether that is null. Above read committed, nothing runs and there is no row.
with limits as materialized (
  select {{limits}}
)
select t.answer, t.result, t.result is null
  from limits,
       {{schema}}.take_call($3::text, $4::text, $5::text, $6::text, $7::bytea, $8::uuid, $9::bigint * interval '1 millisecond', $10::timestamptz,
                            $11::bigint, $12::integer, $13::boolean, $14::text, $15::bytea,
                            $16::boolean, $17::bigint * interval '1 millisecond', $18::boolean) t
 where current_setting('transaction_isolation') = 'read committed'
