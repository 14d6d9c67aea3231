// Package service starts PostgreSQL, Kafka and Kafka Connect on 127.0.0.1 for demonstrations, measurements and tests, from
// published packages alone: no container engine and no installed server is needed.
//
// A service runs under a supervisor, which is a second process of this executable. The supervisor starts the service
// and prints its address as one line of JSON. It stops the service when its standard input closes. The kernel closes
// that pipe when the parent exits, so even a SIGKILL of the parent leaves no server behind.
//
//	postgres, err := service.StartPostgres(ctx, service.PostgresConfig{StateDir: dir})
//	if err != nil {
//		return err
//	}
//	defer postgres.Stop()
//
// Any executable that imports this package can act as a supervisor. The package checks an environment variable before
// main runs.
package service
