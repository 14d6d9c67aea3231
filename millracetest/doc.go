// Package millracetest tests code that writes or handles events, on a real PostgreSQL with the real relay, middleware and inbox.
// Only the broker is in memory. It needs no TestMain.
//
// A test needs [New], [Kit.Consume], [Kit.Commits] and [Kit.Drain].
//
//	kit := millracetest.New(t, millracetest.Config{Setup: "create table invoice (order_id text)"})
//	require.NoError(t, kit.Consume("billing", handlers.ConsumerConfig{}, orderPaid.On(bill)))
//	kit.Commits(func() error { return pay(ctx, kit.DB(), kit.Outbox(), "4711") }, "order.paid")
//	kit.Drain()
//
// The server is that of [Config.ServerURL] or of the environment variable MILLRACE_TEST_DATABASE_URL. Without either, the first
// test starts a temporary server, which ends with the test process. The package uses an installed PostgreSQL or downloads one.
// On Windows it starts no server, so you must name one.
package millracetest
