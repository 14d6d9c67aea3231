-- Applies a step's settings, and stores the wanted text until the transaction ends. PostgreSQL logs a slow statement with its
-- parameters, so the statements that read payloads take the text from these settings instead. $1 a pattern for LIKE, $2 regular
-- expressions, separated by commas; all in hex. One row: true.
select concat({{settings}}, set_config('millrace.contains', $1::text, true), set_config('millrace.patterns', $2::text, true)) is not null
