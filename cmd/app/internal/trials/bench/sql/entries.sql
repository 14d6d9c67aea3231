-- Counts the handlers' entries. Their order is reliable, because the transactions of one account never overlap. $1 the number of
-- expected events. One row: distinct expected events, distinct further events, duplicates, reordered entries.
select count(distinct event) filter (where event < $1),
       count(distinct event) filter (where event >= $1),
       count(*) - count(distinct event),
       count(*) filter (where event < before)
  from (
    select event, max(event) over (partition by account order by position rows between unbounded preceding and 1 preceding) as before
      from {{entries}}
  ) e
