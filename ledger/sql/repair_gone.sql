-- Says why an event cannot be read from the outbox. $1 event_id. One row. Index: erased_event_pkey.
select case when exists (select from {{schema}}.erased(array[$1::text])) then 'erased' else 'no longer in the outbox' end
