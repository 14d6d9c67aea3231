-- Lists the relays that do not hold a lease which they have renewed after its first end.
-- $1 names of relays. Rows: name. Index: none.
select unnest($1::text[])
except
select name from {{schema}}.outbox_relay
 where lease_until > clock_timestamp() and lease_until >= started_at + 2 * lease_ms * interval '1 millisecond'
