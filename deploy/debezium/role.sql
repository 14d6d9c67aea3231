-- The role of Debezium's connector. It reads the log and needs no privilege on any table. Choose your own password.
-- On Amazon RDS, leave out "replication" and grant rds_replication instead.
create role millrace_debezium login replication password 'example-password';
