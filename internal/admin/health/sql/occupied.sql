-- Lists the consumers that have a reason to finish no event: a rate limit whose next token has not been free for long, or a running
-- call. A call that outlives its time limit loses its lease. It reads the newest 10,000 calls.
-- $1 the time, $2 seconds. Rows: consumer, whether the reason is its rate limit. All of inbox_rate; index inbox_call_since_idx.
select consumer, true from {{schema}}.inbox_rate where last_at + last_gap > $1::timestamptz - make_interval(secs => $2::float8)
 union
select consumer, false from (select consumer, lease_until from {{schema}}.inbox_call order by since desc limit 10000) c where lease_until > $1
