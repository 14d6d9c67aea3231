-- Copies the pending rows that this transaction has not copied yet. $1 rules. No rows.
-- The order is that of the inserts. Transaction ids, by which watermill-sql sorts, can contradict it.
-- PostgreSQL calls a volatile function of the select list after it has sorted ("SELECT List" in its manual).
insert into pg_temp.adopt_copied ("offset", topic, problem, event_id)
select m."offset", e.topic, e.problem,
       case when e.problem is null then {{schema}}.adopt_write(e.id, e.topic, e.payload, e.metadata, e.due) end
  from (select m.* from {{table}} m
         where {{pending}} and not exists (select from pg_temp.adopt_copied c where c."offset" = m."offset") offset 0) m
 cross join lateral {{schema}}.adopt_read(m.uuid::text, {{payload}}, m.metadata::text, $1::text::jsonb) e
 order by m."offset"
