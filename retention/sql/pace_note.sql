-- Follows pace.sql. Stores the reading, and deletes the rows that no rate needs any more.
-- $2 events that were deleted since the caller's last reading. No rows. Index: retention_pace_pkey.
, old as (
  delete from {{schema}}.retention_pace
   where minute in (select minute from {{schema}}.retention_pace where minute < (select minute from base) for update skip locked)
)
insert into {{schema}}.retention_pace as p (minute, at, written, proven, deleted)
select date_trunc('minute', at), at, written, proven, $2::bigint from now
    on conflict (minute) do update set deleted = p.deleted + excluded.deleted where excluded.deleted > 0
