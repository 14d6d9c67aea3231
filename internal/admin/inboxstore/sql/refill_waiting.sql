-- Counts parked events and the blocked ones behind them, up to a limit. Omits the keys that refill.sql still holds.
-- $1 consumer, $2 topic, $3 limit. One row. Indexes: inbox_due_idx, inbox_key_idx.
select count(*)
  from (select
          from {{schema}}.inbox h
         cross join lateral (
               select
               union all
               (select from {{schema}}.inbox i
                 where i.consumer = h.consumer and i.topic = h.topic and i.key_hash = h.key_hash and i.state = 'blocked' order by i.sequence)
               offset 0) events
         where h.consumer = $1::text and h.topic = $2::text and h.state = 'parked'
           and (h.sequence < 0 and h.attempts = 0 and h.claim = 0 and h.due_at > (select {{schema}}.clock())) is not true
         limit $3::bigint) waiting
