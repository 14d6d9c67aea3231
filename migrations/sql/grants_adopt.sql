-- These functions exist only after "millrace adopt import".
do $$ begin
  if to_regproc('{{schema}}.adopt_redirect') is not null then
    revoke all on function {{schema}}.adopt_read, {{schema}}.adopt_write, {{schema}}.adopt_redirect from public;
  end if;
end $$;
