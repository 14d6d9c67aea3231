-- Lists this database's consumers of a topic, and says whether an event without an inbox row waits for each.
-- $1 topic, $2 when the event was sent, $3 partition, $4 offset; the last three may be null. Rows: consumer, state. Index: inbox_age_idx.
select consumer,
       case when $2::timestamptz <= waived_until then 'waived'
            when {{schema}}.before_start(new_at, starts, $2::timestamptz, $3::integer, $4::bigint) then 'before_start'
            else 'awaiting' end
  from {{schema}}.inbox_consumer
 where topic = $1::text and awaited and witness is null
 order by consumer
