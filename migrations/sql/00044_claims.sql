-- The claim on a parked event names its process, so that it can end with that process.

-- +goose Up
-- Both columns count only while claimed_until equals due_at. So a statement that moves due_at need not know them.
alter table {{schema}}.inbox
  add column claimed_by    uuid,        -- as in inbox_process; null = a process that is not declared
  add column claimed_until timestamptz; -- the due_at that this process has set; with another due_at, its claim is over

-- +goose Down
alter table {{schema}}.inbox drop column claimed_by, drop column claimed_until;
