-- Closes the original of a correction, in the correction's transaction, unless the correction is needless. The header
-- millrace_replaced_by then names the correction, so that a second one is needless. Waits for a running handler of the original.
-- $1 consumer, $2 the id of the row that the operator has corrected, $3 the original's event_id, $4 its topic, $5 SHA-256 of its
-- payload, $6 the correction's event_id, $7 the event_ids of other corrections that have had no effect, or null, $8 the id of the
-- correction's row.
-- Rows: none if the consumer has no such row. Otherwise whether the correction is needless, whether the original was parked or blocked,
-- whether it was poisoned and the correction has never been a dead letter, and the hash of the key that the original has blocked, or
-- null. Index: inbox_pkey.
with original as materialized (
  select i.consumer, i.event_id, i.state, i.key_hash, {{took_effect}} and i.headers -> 'millrace_poisoned' is not null as poisoned,
         {{took_effect}} and i.headers -> 'millrace_poisoned' is null
         or (i.headers ->> 'millrace_replaced_by' <> all($6::text || $7::text[])) is true as needless
    from (values (1, $2::text), (2, $3::text)) candidate(rank, event_id)
   cross join lateral (select * from {{schema}}.inbox where consumer = (select $1::text) and event_id = candidate.event_id for update offset 0) i
   where i.topic = $4::text and i.payload_hash = $5::bytea
   order by candidate.rank
   limit 1
), closed as (
  update {{schema}}.inbox i
     set state = case when i.state = 'discarded' then i.state else 'superseded' end, due_at = null, skip = null, updated_at = {{schema}}.clock(),
         headers = coalesce(i.headers, '{}') || jsonb_build_object('millrace_replaced_by', $6::text)
   where i.consumer = (select $1::text) and i.event_id = (select event_id from original where not needless)
)
select needless, state in ('parked', 'blocked'),
       poisoned and (select deaths = 0 from {{schema}}.inbox where consumer = (select $1::text) and event_id = $8::text) is not false,
       case when state = 'parked' then key_hash end
  from original
