-- A refusal prints this block, and an operator runs it. It copies the events of stranded.sql from the table unfinished to an
-- imported table of plain messages. The listed groups get the rows, and all others skip them.
-- The rows get the transaction id of the foremost listed group, which would never read a lower one.
declare foremost xid8;
begin
set local lock_timeout = '10s';
{{locks}};
alter table {{table}} disable trigger millrace_adopt;
select last_processed_transaction_id into foremost from {{offsets}} where consumer_group in ({{groups}}) order by 1 desc limit 1;
if not found and exists (select from {{offsets}}) then
  raise 'the table has no group of that name: correct it, and repeat this statement';
end if;
if exists (select from {{table}} m, {{offsets}} g where g.consumer_group not in ({{groups}}) and m.transaction_id <= foremost
              and (m.transaction_id, m."offset") > (g.last_processed_transaction_id, coalesce(g.offset_acked, 0))) then
  raise 'another group would skip rows that it has not handled: let the old code handle them, and repeat this statement before you save the events of another consumer';
end if;
insert into {{table}} (uuid, payload, metadata, transaction_id)
select plain_uuid, {{body}}, headers, coalesce(foremost, '0')
  from unfinished o, {{schema}}.edits_of(o.event_id) edits, lateral (select o.payload as body) b, {{message}} order by position;
update {{offsets}} set last_processed_transaction_id = foremost, offset_acked = (select max("offset") from {{table}})
 where consumer_group not in ({{groups}}) and last_processed_transaction_id <= foremost;
alter table {{table}} enable trigger millrace_adopt;
drop table unfinished;
end
