-- Finds events among the newest dead letters, and among parked and blocked events. Their producer may use another database.
-- $1 to $5 as in filter_outbox.sql. An event needs one of those that are not '': $6 aggregate as ID or TYPE/ID, $7 key, $8 trace id,
-- $9 correlation_id, $10 causation_id, $11 message UUID. $12 whether the outbox may have the event, $13 most rows to read of each
-- state, $14 most events. One row: event_ids, the newest first, and whether a state may have further rows.
-- Indexes: inbox_dead_idx, inbox_due_idx, inbox_key_idx, outbox_pkey.
with looked as materialized (
  select part, event_id, created_at,
         wanted and {{inbox_filter}}
         and ($6::text || $7::text || $8::text || $9::text || $10::text || $11::text = ''
              or $6 <> '' and $6 in (headers ->> 'aggregate_id', (headers ->> 'aggregate_type') || '/' || (headers ->> 'aggregate_id'))
              or $7 <> '' and record_key = convert_to($7, 'UTF8')
              or $8 <> '' and substr(headers ->> 'traceparent', 4, 32) = $8
              or $9 <> '' and headers ->> 'correlation_id' = $9
              or $10 <> '' and headers ->> 'causation_id' = $10
              or $11 <> '' and headers ->> 'millrace_uuid' = $11) as matches
    from ((select 1 as part, true as wanted, event_id, topic, created_at, record_key, headers from {{schema}}.inbox
            where state = 'dead' order by updated_at desc limit $13::integer)
          union all
          (select 2, true, event_id, topic, created_at, record_key, headers from {{schema}}.inbox
            where state = 'parked' order by consumer, due_at limit $13)
          union all
          (select 3, state = 'blocked', event_id, topic, created_at, record_key, headers from {{schema}}.inbox
            where state in ('parked', 'blocked') order by consumer, topic, key_hash, sequence limit $13)) i
)
select array(select event_id from looked l
              where matches and ($12::boolean or (select true from {{schema}}.outbox o where o.event_id = l.event_id) is null)
              group by event_id order by min(created_at) desc, event_id limit $14::integer),
       exists (select from looked group by part having count(*) = $13)
