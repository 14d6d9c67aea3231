-- Makes the slot. It waits for all transactions of the cluster that have written something. $1 slot. One row, not read.
select from pg_create_logical_replication_slot($1::text, 'pgoutput')
