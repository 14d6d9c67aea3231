-- Finds where reading continues. $1 the id before which it does. One row: the highest id below, or 0. Index: audit_pkey.
select coalesce(max(id), 0) from {{schema}}.audit where id < $1::bigint
