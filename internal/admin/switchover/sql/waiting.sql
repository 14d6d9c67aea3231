-- Counts what waits in the outbox. It continues unsettled.sql. No parameters. One row: JSON with the fields of waiting.
select json_build_object(
         'unsent', (select count(*) from unsettled) + (select count(*) from {{schema}}.outbox_parked where state = 'quarantined' and stage = 'carrier'),
         'scheduled', (select count(*) from unsettled where deliver_at > clock_timestamp())
                      + (select count(*) from {{schema}}.outbox_parked where state = 'scheduled'),
         'parked', (select count(*) from {{schema}}.outbox_parked
                     where state in ('retrying', 'blocked', 'quarantined') and stage is distinct from 'carrier'),
         'pauses', (select count(*) from {{schema}}.outbox_pause),
         'held', (select count(distinct topic) from {{schema}}.outbox_lane),
         'discards', (select count(*) from {{schema}}.outbox_discard),
         'relays', (select count(*) from {{schema}}.outbox_relay where carrier = 'relay' and lease_until > {{schema}}.clock()))::text
