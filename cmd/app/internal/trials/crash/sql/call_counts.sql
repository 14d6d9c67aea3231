-- Counts the noted calls. No parameters. One row: calls, events, keys, pairs of event and key, early calls, needless calls.
select count(*), count(distinct event_id), count(distinct key), count(distinct (event_id, key)),
       count(*) filter (where early), count(*) filter (where needless)
  from {{journal}}.call
