-- Reserves a consumer's next tokens, unless the first of them is further away than $4. A newest token that is much further away means
-- that the clock was set back. The commit does not wait for the disk: a crash takes longer than the tokens that it can lose.
-- $1 consumer, $2 microseconds between two tokens, $3 tokens, $4 microseconds.
-- One row: whether the tokens are reserved, and the microseconds until the first. Index: inbox_rate_pkey.
with asked as materialized (
  select $2::bigint * interval '1 microsecond' as gap, $2::bigint * ($3::integer - 1) * interval '1 microsecond' as span,
         $4::bigint * interval '1 microsecond' as horizon, set_config('synchronous_commit', 'off', true)
), reserved as (
  insert into {{schema}}.inbox_rate as r (consumer, last_at, last_gap)
  select $1::text, {{schema}}.clock() + span, gap from asked
      on conflict (consumer) do update
     set last_at = (select greatest(least(r.last_at + gap, {{schema}}.clock() + horizon), {{schema}}.clock()) + span from asked),
         last_gap = excluded.last_gap
   where (select r.last_at + gap <= {{schema}}.clock() + horizon or r.last_at > {{schema}}.clock() + 2 * horizon from asked)
  returning last_at
)
select exists (select from reserved),
       (extract(epoch from coalesce((select last_at - span from reserved),
                                    (select last_at + gap from {{schema}}.inbox_rate where consumer = $1::text),
                                    {{schema}}.clock()) - {{schema}}.clock()) * 1e6)::bigint
  from asked
