-- Adds the outbox to the recorded publication, or takes it out. $1 whether to add it. One row, not read.
select {{schema}}.publish_outbox($1::boolean)
