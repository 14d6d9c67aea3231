-- Lists the pauses of consumers. No parameters. Rows: consumer, actor, reason, since. Index: inbox_pause_pkey.
select consumer, actor, reason, since from {{schema}}.inbox_pause order by consumer
