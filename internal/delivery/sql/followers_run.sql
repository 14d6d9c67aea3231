-- Says whether a key's refilled events are finished, and those behind them have advanced within a minute. Only a refill gives an event
-- a negative sequence. A first event that has failed does not advance.
-- $1 consumer, $2 topic, $3 SHA-256 of the key. One row. Index: inbox_key_idx.
select (select sequence >= 0 and error_class is null and updated_at > {{schema}}.clock() - interval '1 minute'
          from {{schema}}.inbox
         where consumer = $1::text and topic = $2::text and key_hash = $3::bytea and state in ('parked', 'blocked')
         order by sequence limit 1) is true
