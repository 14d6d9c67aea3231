-- Waits until a synchronous standby has all earlier commits. Only a commit that has written something waits, so this writes an event
-- and takes it back. That also takes back what the trigger "durable" has set.
do $$
begin
  if current_setting('synchronous_standby_names') = '' then
    return;
  end if;
  perform set_config('synchronous_commit', 'on', true) where current_setting('synchronous_commit') = 'off';
  begin
    insert into {{schema}}.outbox (event_id, topic) values (gen_random_uuid(), 'lookup');
    raise no_data_found;
  exception when no_data_found then
  end;
end
$$
