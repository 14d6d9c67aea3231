-- Records that events were skipped, unless a live process of the consumer has a route for their type. This statement asks itself,
-- because a cached answer would miss a process that has just started. No process can do better for a type that the caller declares
-- too: there the rule of a cqrs marshaler has refused the event.
-- $1 consumer, $2 topic, $3 event_ids, $4 their types, $5 the caller's types, $6 the steps that belong to its middleware, or null.
-- $7 the caller's predecessors, or null.
-- Rows: event_id and type of the events that must not be skipped, whether the only reason is the record of a call, and whether no
-- live process names the type.
-- Indexes: inbox_pkey, inbox_process_pkey, external_effect_pkey.
with given as materialized (
  select e.id, e.type, e.type <> all($5::text[]) and exists (
           select from {{schema}}.inbox_route r where r.consumer = $1::text and r.topic = $2::text
              and (e.type = any(r.types) or r.others and (r.process::text = any($7::text[]) and {{has_stopped}}) is not true)) as routed,
         (select x.step from {{schema}}.external_effect x
           where x.consumer = $1::text and x.event_id = e.id and (x.step = any($6::text[])) is not true order by x.step limit 1) is not null as called
    from unnest($3::text[], $4::text[]) e(id, type)
), skipped as (
  update {{schema}}.inbox set skip = 'open', unrouted_type = ($4::text[])[array_position($3::text[], event_id)]
   where ctid = any(array( -- this transaction has written the rows, so they cannot move
         select (select ctid from {{schema}}.inbox where consumer = (select $1::text) and event_id = g.id) from given g where not g.routed))
)
select id, type, not routed,
       not exists (select from {{schema}}.inbox_route r where r.consumer = $1::text and r.topic = $2::text and g.type = any(r.types))
  from given g where routed or called
