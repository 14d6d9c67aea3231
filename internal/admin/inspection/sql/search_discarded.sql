-- Lists the events that were discarded in the outbox or in an inbox, the latest first. No index leads to an inbox's, so the audit
-- names them. $1 most ids. Rows: event_id. Index: audit_pkey.
select event_id
  from ((select event_id, updated_at as at from {{schema}}.outbox_parked where state = 'discarded' order by updated_at desc limit $1::integer)
        union all
        (select detail ->> 'event_id', at from {{schema}}.audit where action = 'inbox.discard' order by id desc limit $1)) discarded
 where event_id is not null
 group by event_id
 order by max(at) desc, event_id limit $1
