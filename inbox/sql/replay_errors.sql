-- Reads the last errors of the events that a replay would release. Parameters and index: see replay_pick.sql, which comes first.
-- Rows: consumer, topic, fingerprint, last error.
select consumer, topic, coalesce(fingerprint, 'none'), coalesce(last_error, '') from picked where refusal is null
