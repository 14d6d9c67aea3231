-- The session's role as GRANT spells it, and whether it may refill. One row.
select quote_ident(current_user),
       has_column_privilege('{{schema}}.inbox', 'payload', 'INSERT') and has_column_privilege('{{schema}}.inbox', 'sequence', 'UPDATE')
       and has_column_privilege('{{schema}}.inbox_key', 'key_hash', 'INSERT') and has_sequence_privilege('{{schema}}.inbox_sequence', 'USAGE')
