-- CREATE SCHEMA IF NOT EXISTS needs a right on the database even if the schema exists.
do $$ begin
  if to_regnamespace('{{schema}}') is null then
    create schema {{schema}};
  end if;
end $$;
