// Package alone tests whole services whose broker is PostgreSQL. The tests of package pgbroker cover the log and the cursors.
package alone
