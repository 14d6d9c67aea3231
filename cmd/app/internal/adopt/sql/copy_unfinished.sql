-- A refusal prints this block, and an operator runs it. It copies the events of stranded.sql from the table unfinished to an
-- imported table of plain messages. The listed groups get the rows, and all others skip them.
begin
{{locks}};
alter table {{table}} disable trigger millrace_adopt;
if exists (select from {{table}} m, {{offsets}} g where g.consumer_group not in ({{groups}})
              and (m.transaction_id, m."offset") > (g.last_processed_transaction_id, coalesce(g.offset_acked, 0))
              and m.transaction_id <= {{next}}) then
  raise 'another group would skip rows that it has not handled: let the old code handle them, and repeat this statement before you save the events of another consumer';
end if;
insert into {{table}} (uuid, payload, metadata, transaction_id)
select plain_uuid, {{body}}, headers, {{next}}
  from unfinished o, {{schema}}.edits_of(o.event_id) edits, lateral (select o.payload as body) b, {{message}} order by position;
update {{offsets}} set last_processed_transaction_id = {{next}}, offset_acked = (select max("offset") from {{table}})
 where consumer_group not in ({{groups}});
alter table {{table}} enable trigger millrace_adopt;
drop table unfinished;
end
