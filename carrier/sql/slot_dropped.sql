-- Writes the audit entry for a dropped slot. $1 slot, $2 actor, $3 reason. No rows.
insert into {{schema}}.audit (actor, action, subject, reason) values ($2::text, 'carrier.drop_slot', $1::text, $3::text)
