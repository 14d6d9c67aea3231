-- Reads the metadata of the 1,000 newest rows, as far as the import can read them. $1 rules. Rows: offset, id, metadata.
select m."offset", e.id, e.metadata::text
  from (select m.* from {{table}} m order by {{age}} desc limit 1000) m
 cross join lateral pg_temp.adopt_read(m.uuid::text, {{payload}}, m.metadata::text, $1::text::jsonb) e
 where e.problem is null and jsonb_typeof(e.metadata) = 'object'
 order by m."offset" desc
