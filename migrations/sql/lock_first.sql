-- Takes the consumers' tables first. No writer needs them, so this wait may be long enough for the running handlers to end.
set local lock_timeout = '{{wait}}';
do $$
declare
  t record;
begin
  for t in select to_regclass('{{schema}}.' || name) as name, mode from (values {{locks}}) l(name, mode) loop
    continue when t.name is null; -- it is yet to be created
    execute format('lock table %s in %s mode', t.name, t.mode);
  end loop;
exception when lock_not_available then
  raise lock_not_available using message = format('lock timeout: %s is in use. {{remedy}}', t.name);
end
$$;
