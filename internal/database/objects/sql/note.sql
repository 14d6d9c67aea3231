-- Notes which objects exist, until the transaction ends. Those that are added later go to the owner of the tables.
do $$ begin
  perform set_config('millrace.earlier_objects', coalesce(array_agg(id), '{}')::text, true) from (
{{objects}}) o;
end $$;
