-- Checks the table $1 for the trigger of an import. One row: whether it has the trigger, enabled or not.
select exists (select from pg_trigger where tgrelid = $1::text::regclass and tgname = 'millrace_adopt')
