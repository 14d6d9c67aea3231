-- Finds the highest version of each aggregate that has taken effect in a consumer by the watermark, and the highest that is done by now.
-- The second includes skips, because middleware may raise a projection's version for them.
-- $1 snapshot, $2 aggregate type, $3 aggregate ids, $4 consumer, $5 since or null.
-- One row: a JSON array of {id, event_id, shard, position, done, done_now, kept_from}: of the versions above done_now, none from kept_from on can have been deleted. Indexes: outbox_aggregate_version_key; of
-- each aggregate inbox_pkey, from its highest version down to the first that is done.
select coalesce(json_agg(json_build_object('id', ids.aggregate_id, 'event_id', d.event_id, 'shard', d.shard, 'position', d.position, 'done', d.version, 'done_now', n.version, 'kept_from', t.version)
                         order by ids.aggregate_id), '[]')::text
  from unnest($3::text[]) ids(aggregate_id)
  left join lateral (
       select o.event_id, o.shard, o.position, o.aggregate_version as version
         from {{schema}}.outbox o
        cross join lateral (
              select from {{schema}}.inbox i
               where i.consumer = (select $4::text) and i.event_id = o.event_id and {{took_effect}} and pg_visible_in_snapshot(i.xid, $1::text::pg_snapshot) offset 0) i
        where o.aggregate_type = $2::text and o.aggregate_id = ids.aggregate_id
        order by o.aggregate_version desc limit 1) d on true
  left join lateral (
       select o.aggregate_version as version
         from {{schema}}.outbox o
        cross join lateral (select from {{schema}}.inbox i where i.consumer = (select $4::text) and i.event_id = o.event_id and i.state = 'done' offset 0) i
        where o.aggregate_type = $2::text and o.aggregate_id = ids.aggregate_id
        order by o.aggregate_version desc limit 1) n on true
  left join lateral (
       select o.aggregate_version as version
         from {{schema}}.outbox o
        where o.aggregate_type = $2::text and o.aggregate_id = ids.aggregate_id and o.aggregate_version >= n.version
          and o.created_at >= coalesce($5::timestamptz, '-infinity')
        order by o.aggregate_version limit 1) t on true
