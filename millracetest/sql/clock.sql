-- Makes Millrace's clock run ahead by the microseconds in a sequence. Replacing the function at each step would be slow, because every
-- session would then plan its statements again. A sequence shows its newest value also to a transaction with an old snapshot.
-- The function has its owner's privileges, so the test's other roles need no grant.
create sequence millracetest.ahead minvalue 0;
create or replace function {{schema}}.clock() returns timestamptz language plpgsql volatile security definer as $$
begin
  return clock_timestamp() + (select last_value from millracetest.ahead) * interval '1 microsecond';
end $$;
