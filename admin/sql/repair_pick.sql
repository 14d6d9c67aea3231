-- Selects the events that a run found missing in topics; other statements continue this one. left_out marks events that must not be
-- sent. These are events resent after the run's snapshot, and those of $3.
-- $1 run_id, $2 event_ids, null = all, $3 the event_ids that could take effect twice.
-- Rows: event_id, shard, position, topic, found_at, left_out. Indexes: ledger_finding_pkey, ledger_resend_position_idx.
with picked as materialized (
  select f.event_id, f.shard, f.position, coalesce(f.topic, '') as topic, f.found_at,
         exists (select from {{schema}}.ledger_resend x
                  where x.shard = f.shard and x.position = f.position and x.event_id = f.event_id and x.result = 'sent'
                    and (not pg_visible_in_snapshot(x.xid, r.snapshot) or x.sent_at > r.watermark))
         or f.event_id in (select unnest($3::text[])) as left_out
    from {{schema}}.ledger_run r
    join {{schema}}.ledger_listing f on f.run_id = $1::uuid
   where r.id = $1::uuid and f.kind = 'missing_in_topic' and f.position is not null
     and case when $2::text[] is null then f.state = 'open' else f.event_id = any($2::text[]) and f.state in ('open', 'part') end
)
