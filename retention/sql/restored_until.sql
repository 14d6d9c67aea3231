-- Records that events written up to a time may be restored ones. A consumer may have handled them although it has no inbox row.
-- $1 the latest time such an event was written. No rows.
update {{schema}}.ledger_control set restored_until = $1::timestamptz where restored_until is null or restored_until < $1::timestamptz
