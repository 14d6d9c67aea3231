-- Reads the trace that a subscriber of watermill-sql v3 or v4 leaves: each poll locks its group's row, which changes the row's xmax.
-- One row: the xmax of all groups, and whether each group's row shows such a lock. v2 locks a row only when it updates that row.
select coalesce(string_agg(xmax::text, ' ' order by consumer_group), ''), coalesce(bool_and(xmax::text not in ('0', xmin::text)), false)
  from {{offsets}}
