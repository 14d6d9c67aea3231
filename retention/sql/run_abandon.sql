-- Abandons reconciliations that have been interrupted for too long, so they cannot resume after their rows are deleted. It locks the
-- others, so that none ends or withdraws its floor before this transaction has ended.
-- $1 patience in ms.
-- One row: whether one still runs, or may go on, without a floor; the lowest floor of the others, or null. Index: none, there are
-- few runs.
with running as materialized (
  select id, floor, coalesce(lease_until, updated_at) < {{schema}}.clock() - $1::bigint * interval '1 millisecond' as left_alone
    from {{schema}}.ledger_run
   where state = 'running'
     for share
), gone as (
  update {{schema}}.ledger_run
     set state = 'abandoned', error = 'retention went on after nobody had driven it', lease_until = null, updated_at = {{schema}}.clock()
   where id = any(array(select id from running where left_alone))
)
select count(*) > count(floor), min(floor) from running where not left_alone
