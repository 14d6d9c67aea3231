-- Records that the slot is gone, with an audit entry. $1 slot, $2 actor, $3 reason. No rows.
with forgotten as (update {{schema}}.outbox_carrier set slot = null)
insert into {{schema}}.audit (actor, action, subject, reason) values ($2::text, 'carrier.drop_slot', $1::text, $3::text)
