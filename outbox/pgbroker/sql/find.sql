-- Finds where a listener starts. $1 topic, $2 a time. One row: the first number that was sent later, the topic's end, anchor.
select coalesce((select first + events from {{schema}}.outbox_log where topic = $1::text and at <= $2::timestamptz order by first desc limit 1), 0),
       {{schema}}.log_end($1::text), {{schema}}.anchor()
  from {{schema}}.require_broker('postgres')
