-- Records an import or a rollback. $1 actor, $2 action, $3 subject, $4 reason, $5 the detail as JSON. No rows.
insert into {{schema}}.audit (actor, action, subject, reason, detail) values ($1, $2, $3, $4, $5::text::jsonb)
