-- Finds the objects that a schema lacks. $1 schema, $2 names of tables, sequences, and functions with their parentheses.
-- Rows: name. Catalog look-ups.
select name from unnest($2::text[]) name, concat(quote_ident($1::text), '.', name) qualified
 where case when name like '%)' then to_regprocedure(qualified) is null else to_regclass(qualified) is null end
