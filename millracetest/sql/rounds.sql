-- Notes each claim of a parked event. A claim moves due_at into the future, so the inbox row alone does not show whether the event
-- waits or is being handled. A follower can be claimed while it is still blocked. The end of a round also raises claim, but
-- it counts the round, and changes updated_at so that the note no longer matches.
create schema millracetest;
create table millracetest.round (consumer text collate "C", event_id text collate "C", updated_at timestamptz);
create function millracetest.note_round() returns trigger language plpgsql as $$
begin
  insert into millracetest.round values (new.consumer, new.event_id, new.updated_at);
  return null;
end $$;
create trigger millracetest_round after update on {{schema}}.inbox
  for each row when (new.claim > old.claim and new.rounds = old.rounds and old.state in ('parked', 'blocked'))
  execute function millracetest.note_round();
