-- A refusal prints this block, and an operator runs it. It copies the events of stranded.sql from the table unfinished to an
-- imported table of plain messages. The listed groups get the rows, and all others skip them.
begin
alter table {{table}} disable trigger millrace_adopt;
if exists (select from {{table}} m, {{offsets}} g where g.consumer_group not in ({{groups}})
              and (m.transaction_id, m."offset") > (g.last_processed_transaction_id, coalesce(g.offset_acked, 0))) then
  raise 'another group would skip rows that it has not handled: let the old code handle them, and run this statement again';
end if;
insert into {{table}} (uuid, payload, metadata, transaction_id)
select coalesce(metadata ->> 'millrace_uuid', event_id), {{body}},
       jsonb_strip_nulls(jsonb_build_object('event_id', event_id, 'event_type', nullif(event_type, ''),
         'event_kind', kind, 'event_version', event_version::text, 'tenant', tenant, 'partition_key', partition_key,
         'aggregate_type', aggregate_type, 'aggregate_id', aggregate_id, 'aggregate_version', aggregate_version::text) || metadata),
       {{next}}
  from unfinished, lateral (select payload as body) b order by position;
update {{offsets}} set offset_acked = (select max("offset") from {{table}}) where consumer_group not in ({{groups}});
alter table {{table}} enable trigger millrace_adopt;
drop table unfinished;
end
