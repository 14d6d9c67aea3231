-- A page of the outbox; with classify.sql and event_counts.sql.
-- pass_event_parameters.go lists the parameters. The page has ranges of positions, each in one shard. events_since may be null.
-- Indexes: outbox_shard_position_key for the page; of each bucket outbox_receipt_batch_pkey and ledger_resend_position_idx; of each event and
-- consumer inbox_pkey; of some events outbox_parked_pkey and ledger_exception_pkey.
with s as materialized (select @snapshot::text::pg_snapshot as snapshot, @base_snapshot::text::pg_snapshot as proven), page as (
  select o.*, o.created_at >= coalesce(@events_since::timestamptz, '-infinity')
          -- An event that was unsent at that time cannot have lost any evidence.
          or not exists (select from {{schema}}.outbox_receipt_batch b
                          where b.shard = o.shard and b.bucket = o.position >> 10 and o.position = any(b.positions) and b.sent_at < @events_since::timestamptz offset 0)
          -- A missing event stays a finding, even if events are kept longer than their inbox rows.
          or exists (select from {{schema}}.ledger_current f
                      where f.shard = o.shard and f.position = o.position and f.kind = 'missing_in_topic' and f.state <> 'part' offset 0)
          -- An outside reader is awaited until it has finished, because retention has no other evidence about it.
          or exists (select from {{schema}}.ledger_exception x
                      where x.run_id = (select id from {{schema}}.ledger_run where state = 'done' order by watermark desc limit 1)
                        and x.position = o.position and x.shard = o.shard and x.outside <> '{}' offset 0) as counted
    from unnest(@page_shards::smallint[], @page_firsts::bigint[], @page_ends::bigint[]) g(shard, first, next)
   cross join lateral (
         select o.shard, o.position, o.event_id, o.topic, o.aggregate_type, o.aggregate_id, o.aggregate_version, o.created_at, o.deliver_at, o.xid
           from {{schema}}.outbox o where o.shard = g.shard and o.position >= g.first and o.position < g.next offset 0) o
   where pg_visible_in_snapshot(o.xid, (select snapshot from s))
  offset 0
), e as materialized (
  -- An older event may have lost its inbox rows, so it is not counted. But a whole run proves it, unless its base has done so.
  select row_number() over () as n, o.* from page o
   where o.counted
      or (select whole from {{schema}}.ledger_run where id = @run_id::uuid)
         and (not pg_visible_in_snapshot(o.xid, (select proven from s))
              or exists (select from {{schema}}.ledger_exception x
                          where x.run_id = @base_run_id::uuid and x.position = o.position and x.shard = o.shard and not x.seen offset 0))
