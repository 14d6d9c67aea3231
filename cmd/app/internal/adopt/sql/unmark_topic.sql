-- Deletes the marks and dead letters that an import wrote and nobody has changed.
-- $1 consumer, $2 topic. Rows affected: the deleted rows. Index: inbox_age_idx.
delete from {{schema}}.inbox where consumer = $1 and topic = $2 and {{imported}}
