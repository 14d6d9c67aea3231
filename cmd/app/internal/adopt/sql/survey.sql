-- Reads the pending rows, and the 10,000 newest rows to find the topics. $1 rules.
-- One row for each topic and problem: topic, problem or '', pending rows, the first pending offset.
select coalesce(e.topic, ''), coalesce(e.problem, ''), count(*) filter (where m.pending), coalesce(min(m."offset") filter (where m.pending), 0)
  from (select m."offset", m.uuid, m.payload, m.metadata, true as pending from {{table}} m where {{pending}}
         union all
        (select m."offset", m.uuid, m.payload, m.metadata, false from {{table}} m order by {{age}} desc limit 10000)) m
 cross join lateral pg_temp.adopt_read(m.uuid::text, {{payload}}, m.metadata::text, $1::text::jsonb) e
 group by 1, 2
 order by 4, 1
