create table if not exists stock (item text primary key, available integer not null check (available >= 0));
create table if not exists orders (
  id    text primary key,  -- the request's Idempotency-Key
  item  text not null,
  state text not null default 'open' check (state in ('open', 'paid', 'expired')),
  payment_seen boolean not null default false
);
insert into stock values ('tea', 10000) on conflict do nothing;
