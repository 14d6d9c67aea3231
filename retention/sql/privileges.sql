-- Names the tables from which a pass deletes and this role may not.
-- $1 schema. One row: their names, joined by commas, or ''. Index: none.
select coalesce(string_agg(name, ', '), '')
  from unnest(array['outbox', 'outbox_receipt_batch', 'outbox_parked', 'inbox', 'inbox_duplicate', 'audit', 'replay', 'replay_event',
                    'external_effect', 'ledger_run', 'ledger_finding', 'ledger_history', 'ledger_explanation', 'ledger_seen',
                    'ledger_repair', 'ledger_resend', 'retention_cleaner']) name
 where not has_table_privilege(format('%I.%I', $1::text, name), 'delete')
