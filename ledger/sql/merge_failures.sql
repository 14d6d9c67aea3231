-- Forgets the failed operations that are too old, or whose source the run has not continued.
-- $1 the sources that it has continued, $2 since or null. Index: none.
delete from {{schema}}.ledger_failure where source <> all($1::text[]) or committed_at < $2::timestamptz
