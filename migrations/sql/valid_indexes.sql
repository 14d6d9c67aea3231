-- Refuses an invalid index, which CREATE INDEX IF NOT EXISTS would accept.
do $$
declare
  problems text;
begin
  select string_agg(problem, '; ') into problems from (
{{invalid}}) i where name = any('{{{names}}}');
  if problems is not null then
    raise exception '%', problems;
  end if;
end
$$;
