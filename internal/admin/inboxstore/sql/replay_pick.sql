-- Selects the events for a replay, each with its reason for refusal, if any. Other statements start with this text.
-- $1 to $11: see filter.sql. $12 consumers, $13 event_ids of named events; $14 whether the filter picks, too; $15 dedup window in ms,
-- $16 most replays of one event, $17 whether these two, a payload mismatch and a poisoned original are overridden.
-- Rows: consumer, event_id, topic, state, deaths, place, kafka_offset, fingerprint, last_error, digest, refusal.
-- Index: inbox_pkey, inbox_dead_idx.
with found as (
  select u.consumer, u.event_id, i.topic, i.state, i.deaths, i.replays, i.created_at, i.kafka_offset, i.fingerprint, i.last_error, i.error_class
    from unnest($12::text[], $13::text[]) u(consumer, event_id)
    left join {{schema}}.inbox i on i.consumer = u.consumer and i.event_id = u.event_id
  union all
  select i.consumer, i.event_id, i.topic, i.state, i.deaths, i.replays, i.created_at, i.kafka_offset, i.fingerprint, i.last_error, i.error_class
    from {{schema}}.inbox i
   where $14::boolean and i.state = 'dead' and {{filter}}
), picked as (
  select consumer, event_id, coalesce(topic, '') as topic, coalesce(state, '') as state, coalesce(deaths, 0) as deaths,
         created_at as place, kafka_offset, fingerprint, last_error,
         hashtextextended(consumer || chr(10) || event_id, 0) as digest, -- their sum identifies a selection
         case when state is null then 'unknown'
              when state <> 'dead' then 'not dead'
              when $17::boolean then null
              when starts_with(event_id, 'mismatch:') then 'mismatch'
              when error_class = 'poisoned' then 'poisoned'
              when replays >= $16::integer then 'quarantined'
              when created_at < {{schema}}.clock() - $15::bigint * interval '1 millisecond' then 'too old'
         end as refusal
    from found
)
