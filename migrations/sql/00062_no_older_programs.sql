-- Drops the triggers that refused programs from before 0.5.0. This migration briefly locks retention_control and ledger_run, which
-- no writer and no handler uses. It takes them in the cleaner's order.

-- +goose Up
-- Their functions and outbox_valid stay, because the grants of 0.14.0 name them. Nothing else uses or lists them.
drop trigger refuse_older_cleaner on {{schema}}.retention_control;
drop trigger refuse_older_run on {{schema}}.ledger_run;

-- +goose Down
create trigger refuse_older_cleaner before update of lease_until on {{schema}}.retention_control
  for each row when (new.cleaner_id is not null and new.cleaner_id is distinct from new.log_cleaner_id)
  execute function {{schema}}.refuse_older_cleaner();
create trigger refuse_older_run before insert on {{schema}}.ledger_run
  for each row when (new.plan -> 'broker' is null) execute function {{schema}}.refuse_older_run();
