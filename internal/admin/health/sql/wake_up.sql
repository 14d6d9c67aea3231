-- Checks whether writers notify the relay of their events and timers. $1 schema. One row: whether the outbox's trigger is enabled,
-- whether that of the timers is, max_prepared_transactions. Reads the catalog. A missing outbox raises an error.
select coalesce((select t.tgenabled <> 'D' from pg_trigger t
                  where t.tgrelid = (quote_ident($1) || '.outbox')::regclass and t.tgname = 'outbox_wake_up'), false),
       coalesce((select t.tgenabled <> 'D' from pg_trigger t
                  where t.tgrelid = to_regclass(quote_ident($1) || '.outbox_timer') and t.tgname = 'outbox_wake_up'), false),
       current_setting('max_prepared_transactions')::integer
