-- Reads one step of the dead letters, the latest change first. Parameters and rows: as in payload_blocked.sql. Index: inbox_dead_idx.
select event_id, {{failed_contains}}, array[to_json(updated_at) #>> '{}', consumer, event_id]
  from (select * from {{schema}}.inbox
         where state = 'dead' and updated_at <= coalesce(($6::text[])[1], 'infinity')::timestamptz
           and ($6 is null or (updated_at, consumer, event_id) < ($6[1]::timestamptz, $6[2], $6[3]))
         order by updated_at desc, consumer desc, event_id desc
         limit $7::integer) i
 order by updated_at desc, consumer desc, event_id desc
