# Short names for the steps of .ci/run, which holds the commands.

.DEFAULT_GOAL := help

.PHONY: help
help: ## show this list
	@grep -hE '^[a-z-]+:.*## ' $(MAKEFILE_LIST) | sed -E 's/^([a-z-]+):.*## /\1\t/' | expand -t 16

.PHONY: build
build: ## build the millrace binary into bin/
	go build -o bin/millrace ./cmd/app

.PHONY: quick
quick: ## check the packages that your change touches
	@.ci/run quick

.PHONY: test
test: ## the quick tests, which need Go alone
	go test ./...

.PHONY: lint
lint: ## formatting, vet and house rules
	@.ci/run format vet lint

.PHONY: ci
ci: ## the gate that each change has to pass
	@.ci/run

.PHONY: full
full: ## the gate and the long checks
	@.ci/run full

.PHONY: api
api: ## record the exported API in api/
	@.ci/run api

.PHONY: bench-peers
bench-peers: ## compare with Watermill's forwarder and Debezium, for half an hour (results in bench/results.json)
	cd bench && go run .
