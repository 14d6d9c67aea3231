-- Applies a step's settings, and stores the wanted bytes until the transaction ends. PostgreSQL logs a slow statement with its
-- parameters, so the statements that read payloads take the bytes from this setting instead. $1 each spelling of the bytes in hex,
-- separated by commas. One row: true.
select concat({{settings}}, set_config('millrace.contains', $1::text, true)) is not null
