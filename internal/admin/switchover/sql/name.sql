-- Records publication and slot before either is made, so that an interrupted switch leaves nothing unknown behind.
-- $1 publication, $2 slot, $3 whether the publication has changed just now. No rows.
update {{schema}}.outbox_carrier
   set publication = $1::text, slot = $2::text, closed_at = case when $3::boolean then pg_current_wal_insert_lsn() else closed_at end
