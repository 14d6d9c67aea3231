-- Finds the old consumer group of a consumer's last import. $1 action, $2 subject, $3 topic.
-- One row: the group, or ''. Index: audit_subject_idx.
select coalesce((select detail ->> 'group' from {{schema}}.audit
                  where action = $1 and subject = $2 and detail ->> 'topic' = $3 order by id desc limit 1), '')
