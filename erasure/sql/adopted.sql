-- Says whether adopt has written to the outbox. A rollback drops its function and leaves its rows. One row. The audit is read whole.
select to_regproc('{{schema}}.adopt_write') is not null or exists (select from {{schema}}.audit where action = 'adopt_import')
