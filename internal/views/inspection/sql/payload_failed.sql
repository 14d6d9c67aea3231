-- The condition {{failed_contains}}: the row of inbox with the alias i meets a Filter and has the wanted bytes. It leaves out an
-- event that the search finds in the outbox, so that no continued search lists it again. Index: outbox_pkey.
case when position({{text}} in i.payload) > 0 and {{inbox_filter}}
     then (select position({{text}} in o.payload) > 0 from {{schema}}.outbox o where o.event_id = i.event_id) is not true
     else false end
