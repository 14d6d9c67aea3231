-- Tells which timers match, among the given ones and one step of all. A filter by key takes the timer's key and its event's.
-- $1 to $5 as in filter_outbox.sql. A timer needs one of those that are not '': $6 aggregate as ID or TYPE/ID, $7 key, $8 trace id,
-- $9 correlation_id, $10 causation_id, $11 message UUID, $12 event_id, $13 the start of that. $14 whether it needs the wanted bytes.
-- $15 given ids, $16 id below which the step begins, $17 rows of the step, $18 ids to leave out, $19 most timers.
-- One row: ids, descending, and the id at which the step has ended, or 0 at the last timer. Index: outbox_timer_id_key.
with looked as materialized (
  select id,
         case when id <> all($18::bigint[]) and {{outbox_filter}}
               and ($6::text || $7::text || $8::text || $9::text || $10::text || $11::text || $12::text || $13::text = ''
                    or $6 <> '' and $6 in (aggregate_id, aggregate_type || '/' || aggregate_id)
                    or $7 <> '' and $7 in (key, event_key)
                    or $8 <> '' and substr(metadata ->> 'traceparent', 4, 32) = $8
                    or $9 <> '' and metadata ->> 'correlation_id' = $9
                    or $10 <> '' and metadata ->> 'causation_id' = $10
                    or $11 <> '' and metadata ->> 'millrace_uuid' = $11
                    or event_id = $12
                    or $13 <> '' and starts_with(event_id, $13))
              then not $14::boolean or {{has_text payload}} end as matches
    from (select id, topic, event_type, key, event_id, kind, aggregate_type, aggregate_id, null::bigint as aggregate_version, event_version,
                 tenant, payload, metadata, created_at, partition_key as event_key,
                 case when key = $5::jsonb ->> 'partition_key' then key else partition_key end as partition_key
            from ((select * from {{schema}}.outbox_timer where id < $16::bigint order by id desc limit $17::integer)
                  union all
                  select t.* from unnest($15::bigint[]) given (id)
                   cross join lateral (select * from {{schema}}.outbox_timer where id = given.id offset 0) t) chosen) timer
)
select array(select id from looked where matches order by id desc limit $19::integer),
       coalesce(case when count(*) = $17 then min(id) end, 0)
  from looked
