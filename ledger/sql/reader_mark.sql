-- Reads how far a reader was in the newest run that is done and has asked it.
-- $1 its name as a witness.
-- One row: its mark as JSON, or an empty one. Index: ledger_run_watermark_idx.
select coalesce((select plan -> 'proof' -> 'witnesses' -> $1::text from {{schema}}.ledger_run
                  where state = 'done' and plan -> 'proof' -> 'witnesses' -> $1::text is not null
                  order by watermark desc limit 1), '{}')::text
