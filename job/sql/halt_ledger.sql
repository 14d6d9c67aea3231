-- Stops or cancels a repair or a refill; halt.sql follows. The process that drives the job reads the order, so that it can record
-- the event that it is sending. Parameters: see halt.sql. Index: none.
with job as (select $1::uuid as id, {{schema}}.clock() as at)
