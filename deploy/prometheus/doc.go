// Package prometheus tests the alert rules in this directory with Prometheus' own rule engine.
package prometheus
