-- Tells why a parked or blocked event waits. The condition for a pause is that of the consumer's claim.sql: a replay that is younger
-- than the pause gets its first round.
-- $1 consumer, $2 event_id, $3 most events of its key to read. Rows: at most 1: the clock, whether a pause of the consumer would hold
-- the event, the parked event of its key or '', the first blocked one or '', the number of blocked ones, the start of its retry clock
-- or null, the milliseconds of its requested waits. Indexes: inbox_pkey, inbox_key_idx, inbox_pause_pkey, inbox_call_pkey.
with i as materialized (
  select consumer, event_id, topic, key_hash, deaths,
         case when replays > 0 and rounds = 0 or rounds < 0 and stack is not null then updated_at else '-infinity' end as may_run_since
    from {{schema}}.inbox where consumer = (select $1::text) and event_id = $2::text
), line as materialized (
  select k.* from i
   cross join lateral (
         select event_id, state, sequence from {{schema}}.inbox
          where consumer = i.consumer and topic = i.topic and key_hash = i.key_hash and state in ('parked', 'blocked')
          order by consumer, topic, key_hash, sequence limit $3::integer) k
)
select {{schema}}.clock(), exists (select from {{schema}}.inbox_pause p where p.consumer = i.consumer and p.since > i.may_run_since),
       coalesce((select event_id from line where state = 'parked' order by sequence limit 1), ''),
       coalesce((select event_id from line where state = 'blocked' order by sequence limit 1), ''),
       (select count(*) from line where state = 'blocked'),
       c.since, coalesce(extract(epoch from c.waited) * 1000, 0)::bigint
  from i
  left join lateral (
       select since, waited from {{schema}}.inbox_call where consumer = i.consumer and event_id = i.event_id and deaths = i.deaths offset 0) c on true
