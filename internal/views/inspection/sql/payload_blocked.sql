-- Reads one step of the blocked events. Their index also has the parked events, which count towards the step and never match here.
-- $1 to $5 as in filter_outbox.sql, $6 the place after which it reads, or null, $7 most rows.
-- Rows: event_id, whether it matches, its place. Index: inbox_key_idx.
select event_id, state = 'blocked' and {{failed_contains}}, array[consumer, topic, encode(key_hash, 'hex'), coalesce(sequence, 0)::text]
  from {{schema}}.inbox i
 where state in ('parked', 'blocked') and key_hash is not null
   and (consumer, topic, key_hash, sequence)
       > (coalesce(($6::text[])[1], ''), coalesce($6[2], ''), decode(coalesce($6[3], ''), 'hex'), coalesce($6[4], '0')::bigint)
 order by consumer, topic, key_hash, sequence
 limit $7::integer
