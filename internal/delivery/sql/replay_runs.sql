-- Says whether the first waiting event of a key is a replayed dead letter that has not been parked again.
-- $1 consumer, $2 topic, $3 SHA-256 of the key. One row. Index: inbox_key_idx.
select (select replays > 0 and rounds = 0
          from {{schema}}.inbox
         where consumer = $1::text and topic = $2::text and key_hash = $3::bytea and state in ('parked', 'blocked')
         order by sequence limit 1) is true
