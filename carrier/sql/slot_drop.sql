-- Drops a slot of this database, if it exists. It fails while a connector reads the slot. $1 slot. Rows: not read.
select pg_drop_replication_slot(slot_name) from pg_replication_slots where slot_name = $1::text and database = current_database()
