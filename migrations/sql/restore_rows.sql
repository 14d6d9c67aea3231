-- Puts back the rows that migrations inserted, after somebody has deleted them. It keeps all rows that exist.

-- A restored shard is read from its beginning, so it needs no lanes. Relays skip events that have a receipt or are parked.
delete from {{schema}}.outbox_lane l where not exists (select from {{schema}}.outbox_shard s where s.shard = l.shard);
insert into {{schema}}.outbox_shard (shard) select generate_series(0, {{shards}} - 1) on conflict do nothing;
insert into {{schema}}.outbox_control default values on conflict do nothing;
insert into {{schema}}.retention_control default values on conflict do nothing;
do $$ begin
  if to_regclass('{{schema}}.outbox_carrier') is not null then -- an older version lacks the table
    insert into {{schema}}.outbox_carrier default values on conflict do nothing;
  end if;
end $$;

-- If retention has run, any row so far may have been deleted. A refill that assumed otherwise would repeat effects.
insert into {{schema}}.ledger_control (cleaned_until, consumed_until)
select at, at
  from (select case when exists (select from {{schema}}.outbox_cleaned) or exists (select from {{schema}}.retention_consumer)
                    then {{schema}}.clock() end as at) cleaned
    on conflict do nothing;

-- Counters begin again, so running relays must forget theirs. Another anchor makes them start over.
update {{schema}}.incarnation set id = default;
