-- Lists timers without their content: the refused ones, and then the others in the order of their times. States are as in count.sql.
-- $1 state, $2 topic, $3 event_type, $4 key ('' matches all), $5 ids (null matches all), $6 limit.
-- $7 to $9 describe the last timer of the page before: whether it is refused, its time, and its id (0 = no such page).
-- Rows: id, state, topic, event_type, key, due_at, event_id, failures, last_error. Indexes: outbox_timer_next_idx, outbox_timer_refused_idx.
with matching as not materialized (
  select * from {{schema}}.outbox_timer
   where ($2::text = '' or topic = $2) and ($3::text = '' or event_type = $3) and ($4::text = '' or key = $4)
     and ($5::bigint[] is null or id = any($5))
), now as materialized (
  select {{schema}}.clock() - interval '1 second' as late,
         case when $9::bigint = 0 or $7::boolean then '-infinity' else $8::timestamptz end as after
)
select id, state, topic, event_type, key, due_at, event_id, failures, coalesce(last_error, '')
  from ((select 'refused' as state, * from matching where $1::text in ('', 'refused') and failures > 0
            and ($9 = 0 or $7 and (due_at, id) > ($8, $9))
          order by due_at, id limit $6::integer)
        union all
        (select 'overdue', * from matching where $1 in ('', 'overdue') and failures = 0 and coalesce(retry_at, due_at) < (select late from now)
            and (coalesce(retry_at, due_at), id) > ((select after from now), $9)
          order by coalesce(retry_at, due_at), id limit $6)
        union all
        (select 'waiting', * from matching where $1 in ('', 'waiting') and failures = 0 and coalesce(retry_at, due_at) >= (select late from now)
            and (coalesce(retry_at, due_at), id) > ((select after from now), $9)
          order by coalesce(retry_at, due_at), id limit $6)) t
 order by failures = 0, due_at, id
 limit $6
