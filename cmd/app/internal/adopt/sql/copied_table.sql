-- Creates the table in which copy.sql lists the rows that it has read, for take.sql. No rows.
create temporary table adopt_copied ("offset" bigint primary key, topic text, problem text, event_id text collate "C") on commit drop
