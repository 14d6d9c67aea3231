-- Waits for every transaction that has written an event, and makes later ones wait. Readers continue. No parameters, no rows.
lock table {{schema}}.outbox in share row exclusive mode
