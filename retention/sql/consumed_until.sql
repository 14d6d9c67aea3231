-- Tells reconciliations that events written before a time may have lost their inbox rows.
-- $1 the time. No rows.
update {{schema}}.ledger_control set consumed_until = $1::timestamptz where consumed_until is null or consumed_until < $1::timestamptz
