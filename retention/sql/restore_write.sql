-- Takes a writer's lock, which keeps the carrier as it is until the transaction ends. No parameters, no rows.
lock table {{schema}}.outbox in row exclusive mode
