-- Counts events by their record key, the largest count first. A key with events of several tenants has no tenant.
-- The events without a key are one row for each consumer and topic.
-- $1 to $11: see filter.sql. $12 most keys. Rows: the fields of KeyCount. Indexes: as in list.sql.
select consumer, topic, record_key, case when min(tenant) = max(tenant) then min(tenant) else '' end, count(*), min(created_at),
       coalesce(min(last_error) filter (where state <> 'blocked'), ''), record_key is null
  from (select consumer, topic, record_key, coalesce(headers ->> 'tenant', '') collate "C" as tenant, state, created_at, last_error
          from {{schema}}.inbox
         where state in ({{state}}) and {{filter}}) selected
 group by consumer, topic, record_key
 order by count(*) desc, consumer, topic, record_key
 limit $12::integer
