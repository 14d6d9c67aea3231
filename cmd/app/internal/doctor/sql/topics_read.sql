-- Lists the topics for which consumers have inbox rows. No parameters. Rows: topic. Index: inbox_age_idx, one probe per consumer and
-- topic.
select distinct topic from {{schema}}.inbox_topic order by topic
