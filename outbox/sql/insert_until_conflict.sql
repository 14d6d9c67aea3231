-- Writes events in order, and stops at the first that conflicts. A savepoint would cost two round trips and a subtransaction.
-- PostgreSQL filters, inserts and returns one row before it takes the next. So a setting can tell each row whether the one before it
-- was written: the filter turns the setting off, and RETURNING turns it on again. The row of nulls sets the types, and turns it on first.
-- That row also applies the caller's settings, if there are any.
-- Parameters as in insert.sql. One row for each written event.
insert into {{schema}}.outbox (event_id, topic, kind, aggregate_type, aggregate_id, aggregate_version, event_type,
                               event_version, tenant, partition_key, payload, metadata, deliver_at)
select *
  from (values (null, null, null, null, null, null::bigint, null, null::integer, null, null, null::bytea, null::jsonb, null::timestamptz),
               {{values}}) e (event_id)
 where case when event_id is null then set_config('millrace.written', 'on', true) || {{settings}} is null
            when current_setting('millrace.written', true) = 'on' then set_config('millrace.written', 'off', true) is not null end
    on conflict do nothing
returning set_config('millrace.written', 'on', true)
