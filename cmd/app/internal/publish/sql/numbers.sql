-- Reads the numbers that versions up to 0.13.0 stored for a topic's files with refused lines. $1 topic. Rows: entries.
-- Index: publish_number_pkey; publish_run is small.
select entries from {{schema}}.publish_number where file in (select file from {{schema}}.publish_run where topic = $1)
