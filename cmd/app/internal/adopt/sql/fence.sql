-- Makes a transaction with an older snapshot believe that every row was forwarded. No rows.
-- Such a snapshot sees the row versions from before the new column. PostgreSQL gives those the default with which the column was
-- added, because it takes that value from the catalog ("Notes" of ALTER TABLE in its manual).
alter table {{offsets}} rename last_processed_transaction_id to millrace_replaced;
alter table {{offsets}} add last_processed_transaction_id xid8 not null default '9223372036854775807';
update {{offsets}} set last_processed_transaction_id = millrace_replaced;
alter table {{offsets}} drop millrace_replaced, alter last_processed_transaction_id drop default
