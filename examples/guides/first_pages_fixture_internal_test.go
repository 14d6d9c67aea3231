package guides

const tables = `
	create table orders (id text primary key, paid boolean not null default false);
	create table invoice (order_id text, cents bigint);
	insert into orders values ('4711')`
