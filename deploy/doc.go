// Package deploy tests the files that deploy and watch Millrace: manifests, units, dashboards and docker-compose.yml. It checks
// them against their published schemas, and runs the real programs as those files start them.
//
// It is a module of its own, so that no other package depends on Prometheus' engine.
package deploy
