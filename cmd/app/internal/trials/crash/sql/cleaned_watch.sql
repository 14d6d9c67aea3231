-- Adds a trigger that records each event that is deleted from the outbox. No parameters, no rows.
create table {{journal}}.cleaned (event_id text not null);
create function {{journal}}.note_cleaned() returns trigger language plpgsql security definer as $$
begin
  insert into {{journal}}.cleaned (event_id) values (old.event_id);
  return null;
end
$$;
create trigger lab_note_cleaned after delete on {{schema}}.outbox for each row execute function {{journal}}.note_cleaned()
