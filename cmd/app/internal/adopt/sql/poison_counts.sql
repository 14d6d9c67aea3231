-- Counts the pending rows. One row: all of them, and those that Watermill's PoisonQueue has written without an envelope.
select count(*), count(*) filter (where strpos(m.metadata::text, '"topic_poisoned"') > 0) from {{table}} m where {{pending}}
