-- Finds the last import of a table. $1 action, $2 subject. At most one row: the detail as JSON. Index: audit_subject_idx.
select detail::text from {{schema}}.audit where action = $1 and subject = $2 order by id desc limit 1
