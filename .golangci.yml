# The house rules that a machine can hold.
version: "2"

run:
  timeout: 15m
  build-tags: [gate, full]
  modules-download-mode: readonly

issues:
  max-issues-per-linter: 0
  max-same-issues: 0
  uniq-by-line: false

formatters:
  enable: [goimports]
  settings:
    goimports:
      local-prefixes: [github.com/millrace-go/millrace]

linters:
  default: none
  enable:
    - bodyclose
    - containedctx # a context is never stored
    - depguard # import directions
    - durationcheck
    - errcheck
    - errorlint
    - forbidigo
    - gochecknoinits
    - godox
    - gomoddirectives
    - gosec
    - govet
    - ineffassign
    - misspell
    - nilerr
    - noctx
    - nolintlint
    - revive
    - rowserrcheck
    - sqlclosecheck
    - staticcheck
    - testableexamples
    - testifylint
    - testpackage # tests see what users see
    - unconvert
    - unparam
    - unused
    - usestdlibvars
    - wastedassign

  exclusions:
    generated: strict
    rules:
      # A test's own command lines, files and random numbers are no attack, and it may leave a socket to its end.
      - path: _test\.go$
        linters: [gosec, noctx, unparam]
      - path: _test\.go$
        linters: [errcheck]
        text: Close
      - path: _test\.go$
        linters: [revive]
        text: file-length-limit
      # Test services and the tools of this repository start programs and write logs and caches that are no secrets.
      - path: ^internal/
        linters: [gosec]
        text: G(115|204|301|302|304|306|703)
      # The test runner prints to its terminal, and has nowhere else to report that printing failed.
      - path: ^internal/tools/gate/
        linters: [errcheck]
        text: fmt\.Fprint
      # The comparison with peers is a program of this repository, and starts its own services.
      - path: ^bench/
        linters: [depguard]
        text: internal/tools/service
      # What plants bugs starts the Go command and what it has built.
      - path: ^lab/planted/
        linters: [gosec]
        text: G(204|302|304|703)
      # The executable becomes a service's supervisor before main runs. Services live longer than the call that starts
      # them, and are waited for without being children.
      - path: ^internal/tools/service/
        linters: [forbidigo, gochecknoinits, noctx]
      # A shutdown is no failure: nacked, and nil.
      - path: ^middleware/attempt\.go$
        linters: [nilerr]

  settings:
    errcheck:
      exclude-functions: # after the data was read or the error that counts is on its way
        - (*database/sql.Conn).Close
        - (*database/sql.DB).Close
        - (*database/sql.Rows).Close
        - (*github.com/millrace-go/millrace/internal/postgres.Rows).Close
        - (*os.File).Close
        - (io/fs.File).Close
        - (io.ReadCloser).Close
        - (net.Conn).Close
        - os.RemoveAll
    forbidigo:
      analyze-types: true
      forbid:
        - pattern: ^time\.Sleep$
          msg: wait for what you need (a channel, a timer in a select, require.Eventually), not for time to pass
        - pattern: ^testing\..*\.Skip(f|Now)?$
          msg: a test that can not run fails
        - pattern: ^testing\.Short$
          msg: give a slow test the build tag gate or full
    godox:
      keywords: [TODO, FIXME, XXX, HACK]
    gomoddirectives:
      replace-allow-list: [github.com/millrace-go/millrace] # the modules below this one are tested against it
      replace-local: true
    gosec:
      excludes:
        - G104 # errcheck's
        - G404 # random numbers are jitter and samples; ids come from google/uuid
    govet:
      enable-all: true
      disable:
        - fieldalignment # fields are in the order a reader wants
        - shadow # err is redeclared in the shortest scope on purpose
    nolintlint:
      require-explanation: true
      require-specific: true
    revive:
      rules:
        - name: context-as-argument
        - name: exported
        - name: file-length-limit
          arguments: [{max: 400}]
        - name: unexported-return
    staticcheck:
      checks:
        - all
        - -QF* # suggestions of an editor
        - -ST1005 # an error names the field as it is spelt: "Brokers: ..."
    testpackage:
      skip-regexp: (export(_\w+)?|_internal)_test\.go$

    # Dependencies point one way:
    #
    #   cmd/app -> pipeline -> router -> forwarder, middleware, handlers, metrics -> outbox, inbox, kafka -> event
    #
    # A package is denied the whole module and allowed itself and what lies below it. The longer path wins.
    depguard:
      rules:
        event:
          list-mode: lax
          files: ["${config-path}/event/**", "!$test"]
          deny: &module
            - pkg: github.com/millrace-go/millrace
              desc: it does not lie below this package, see the import directions in .golangci.yml
          allow:
            - github.com/millrace-go/millrace/internal/followup
            - github.com/millrace-go/millrace/internal/attached
            - github.com/millrace-go/millrace/internal/carried
            - github.com/millrace-go/millrace/event
            - github.com/millrace-go/millrace/internal/sentinel
        migrations:
          list-mode: lax
          files: ["${config-path}/migrations/**", "!$test"]
          deny: *module
          allow:
            - github.com/millrace-go/millrace/migrations
            - github.com/millrace-go/millrace/internal/postgres
            - github.com/millrace-go/millrace/internal/backoff
        outbox:
          list-mode: lax
          files: ["${config-path}/outbox/**", "!$test"]
          deny: *module
          allow:
            - github.com/millrace-go/millrace/internal/outage
            - github.com/millrace-go/millrace/internal/unexplained
            - github.com/millrace-go/millrace/internal/guard
            - github.com/millrace-go/millrace/internal/followup
            - github.com/millrace-go/millrace/internal/attached
            - github.com/millrace-go/millrace/internal/carried
            - github.com/millrace-go/millrace/internal/logkeys
            - github.com/millrace-go/millrace/internal/confirmed
            - github.com/millrace-go/millrace/internal/envelope
            - github.com/millrace-go/millrace/internal/nested
            - github.com/millrace-go/millrace/event
            - github.com/millrace-go/millrace/outbox
            - github.com/millrace-go/millrace/internal/postgres
            - github.com/millrace-go/millrace/internal/sentinel
            - github.com/millrace-go/millrace/internal/backoff
        # What a relay decides is tested without a database, so it does no I/O.
        engine:
          list-mode: lax
          files: ["${config-path}/outbox/internal/engine/**", "!$test"]
          deny:
            - pkg: github.com/millrace-go/millrace
              desc: it does not lie below this package, see the import directions in .golangci.yml
            - {pkg: database/sql, desc: the engine does no I/O}
            - {pkg: github.com/jackc, desc: the engine does no I/O}
            - {pkg: github.com/lib/pq, desc: the engine does no I/O}
            - {pkg: net, desc: the engine does no I/O}
            - {pkg: os, desc: the engine does no I/O}
          allow:
            - github.com/millrace-go/millrace/internal/unexplained
            - github.com/millrace-go/millrace/event
            - github.com/millrace-go/millrace/outbox/internal/stored
            - github.com/millrace-go/millrace/internal/backoff
        millracetest:
          list-mode: lax
          files: ["${config-path}/millracetest/**", "!$test"]
          deny: *module
          allow:
            - github.com/millrace-go/millrace/handlers
            - github.com/millrace-go/millrace/middleware
            - github.com/millrace-go/millrace/internal/nested
            - github.com/millrace-go/millrace/event
            - github.com/millrace-go/millrace/migrations
            - github.com/millrace-go/millrace/outbox
            - github.com/millrace-go/millrace/inbox
            - github.com/millrace-go/millrace/forwarder
            - github.com/millrace-go/millrace/router
            - github.com/millrace-go/millrace/internal/postgres
            - github.com/millrace-go/millrace/internal/attached
            - github.com/millrace-go/millrace/internal/carried
            - github.com/millrace-go/millrace/internal/tools/service/supervised
            - github.com/millrace-go/millrace/internal/backoff
        pgxtx:
          list-mode: lax
          files: ["${config-path}/pgxtx/**", "!$test"]
          deny: *module
          allow:
            - github.com/millrace-go/millrace/event
            - github.com/millrace-go/millrace/outbox
            - github.com/millrace-go/millrace/internal/attached
            - github.com/millrace-go/millrace/internal/carried
            - github.com/millrace-go/millrace/internal/nested
            - github.com/millrace-go/millrace/internal/postgres
            - github.com/millrace-go/millrace/internal/guard
        nested:
          list-mode: lax
          files: ["${config-path}/internal/nested/**", "!$test"]
          deny: *module
          allow:
            - github.com/millrace-go/millrace/internal/attached
            - github.com/millrace-go/millrace/internal/carried
            - github.com/millrace-go/millrace/internal/postgres
            - github.com/millrace-go/millrace/internal/guard
        carried:
          list-mode: lax
          files: ["${config-path}/internal/carried/**", "!$test"]
          deny: *module
          allow: [github.com/millrace-go/millrace/internal/attached]
        failure:
          list-mode: lax
          files: ["${config-path}/internal/failure/**", "!$test"]
          deny: *module
          allow:
            - github.com/millrace-go/millrace/event
            - github.com/millrace-go/millrace/internal/postgres
            - github.com/millrace-go/millrace/internal/sentinel
        inbox:
          list-mode: lax
          files: ["${config-path}/inbox/**", "!$test"]
          deny: *module
          allow:
            - github.com/millrace-go/millrace/internal/slicing
            - github.com/millrace-go/millrace/internal/outage
            - github.com/millrace-go/millrace/internal/guard
            - github.com/millrace-go/millrace/internal/errortext
            - github.com/millrace-go/millrace/internal/pause
            - github.com/millrace-go/millrace/internal/failure
            - github.com/millrace-go/millrace/internal/attached
            - github.com/millrace-go/millrace/internal/carried
            - github.com/millrace-go/millrace/internal/logkeys
            - github.com/millrace-go/millrace/event
            - github.com/millrace-go/millrace/inbox
            - github.com/millrace-go/millrace/internal/lease
            - github.com/millrace-go/millrace/internal/loop
            - github.com/millrace-go/millrace/internal/offsets
            - github.com/millrace-go/millrace/internal/postgres
            - github.com/millrace-go/millrace/internal/sentinel
            - github.com/millrace-go/millrace/internal/backoff
        kafka:
          list-mode: lax
          files: ["${config-path}/kafka/**", "!$test"]
          deny: *module
          allow:
            - github.com/millrace-go/millrace/internal/debezium
            - github.com/millrace-go/millrace/internal/slicing
            - github.com/millrace-go/millrace/internal/outage
            - github.com/millrace-go/millrace/internal/logkeys
            - github.com/millrace-go/millrace/internal/guard
            - github.com/millrace-go/millrace/internal/otherheaders
            - github.com/millrace-go/millrace/internal/joinwait
            - github.com/millrace-go/millrace/internal/confirmed
            - github.com/millrace-go/millrace/internal/envelope
            - github.com/millrace-go/millrace/internal/offsets$
            - github.com/millrace-go/millrace/event
            - github.com/millrace-go/millrace/kafka
            - github.com/millrace-go/millrace/internal/sentinel
            - github.com/millrace-go/millrace/internal/backoff
        forwarder:
          list-mode: lax
          files: ["${config-path}/forwarder/**", "!$test"]
          deny: *module
          allow:
            - github.com/millrace-go/millrace/internal/unexplained
            - github.com/millrace-go/millrace/internal/packed
            - github.com/millrace-go/millrace/internal/failure
            - github.com/millrace-go/millrace/internal/guard
            - github.com/millrace-go/millrace/event
            - github.com/millrace-go/millrace/outbox
            - github.com/millrace-go/millrace/kafka
            - github.com/millrace-go/millrace/forwarder
            - github.com/millrace-go/millrace/internal/postgres
            - github.com/millrace-go/millrace/internal/confirmed
        middleware:
          list-mode: lax
          files: ["${config-path}/middleware/**", "!$test"]
          deny: *module
          allow:
            - github.com/millrace-go/millrace/internal/debezium/routed
            - github.com/millrace-go/millrace/internal/cause
            - github.com/millrace-go/millrace/internal/packed
            - github.com/millrace-go/millrace/internal/pause
            - github.com/millrace-go/millrace/internal/repeats
            - github.com/millrace-go/millrace/internal/guard
            - github.com/millrace-go/millrace/internal/hiding
            - github.com/millrace-go/millrace/internal/otherheaders
            - github.com/millrace-go/millrace/internal/followup
            - github.com/millrace-go/millrace/internal/failure
            - github.com/millrace-go/millrace/internal/logkeys
            - github.com/millrace-go/millrace/event
            - github.com/millrace-go/millrace/outbox
            - github.com/millrace-go/millrace/inbox
            - github.com/millrace-go/millrace/middleware
            - github.com/millrace-go/millrace/internal/callers
            - github.com/millrace-go/millrace/internal/attached
            - github.com/millrace-go/millrace/internal/carried
            - github.com/millrace-go/millrace/internal/postgres
            - github.com/millrace-go/millrace/internal/backoff
        handlers:
          list-mode: lax
          files: ["${config-path}/handlers/**", "!$test"]
          deny: *module
          allow:
            - github.com/millrace-go/millrace/internal/slicing
            - github.com/millrace-go/millrace/middleware
            - github.com/millrace-go/millrace/internal/carried
            - github.com/millrace-go/millrace/internal/cause
            - github.com/millrace-go/millrace/internal/followup
            - github.com/millrace-go/millrace/internal/nested
            - github.com/millrace-go/millrace/internal/failure
            - github.com/millrace-go/millrace/event
            - github.com/millrace-go/millrace/outbox
            - github.com/millrace-go/millrace/inbox
            - github.com/millrace-go/millrace/kafka
            - github.com/millrace-go/millrace/handlers
            - github.com/millrace-go/millrace/internal/postgres
            - github.com/millrace-go/millrace/internal/sentinel
        ledger:
          list-mode: lax
          files: ["${config-path}/ledger/**", "!$test"]
          deny: *module
          allow:
            - github.com/millrace-go/millrace/internal/backoff
            - github.com/millrace-go/millrace/internal/debezium
            - github.com/millrace-go/millrace/internal/archive
            - github.com/millrace-go/millrace/internal/outage
            - github.com/millrace-go/millrace/internal/logkeys
            - github.com/millrace-go/millrace/internal/guard
            - github.com/millrace-go/millrace/event
            - github.com/millrace-go/millrace/outbox
            - github.com/millrace-go/millrace/inbox
            - github.com/millrace-go/millrace/kafka
            - github.com/millrace-go/millrace/ledger
            - github.com/millrace-go/millrace/internal/coordinator
            - github.com/millrace-go/millrace/internal/lease
            - github.com/millrace-go/millrace/internal/loop
            - github.com/millrace-go/millrace/internal/offsets
            - github.com/millrace-go/millrace/internal/postgres
            - github.com/millrace-go/millrace/internal/sentinel
        retention:
          list-mode: lax
          files: ["${config-path}/retention/**", "!$test"]
          deny: *module
          allow:
            - github.com/millrace-go/millrace/internal/backoff
            - github.com/millrace-go/millrace/internal/sentinel
            - github.com/millrace-go/millrace/internal/archive
            - github.com/millrace-go/millrace/internal/outage
            - github.com/millrace-go/millrace/event
            - github.com/millrace-go/millrace/inbox
            - github.com/millrace-go/millrace/retention
            - github.com/millrace-go/millrace/internal/lease
            - github.com/millrace-go/millrace/internal/loop
            - github.com/millrace-go/millrace/internal/postgres
        erasure:
          list-mode: lax
          files: ["${config-path}/erasure/**", "!$test"]
          deny: *module
          allow:
            - github.com/millrace-go/millrace/event
            - github.com/millrace-go/millrace/inbox
            - github.com/millrace-go/millrace/outbox
            - github.com/millrace-go/millrace/internal/archive
            - github.com/millrace-go/millrace/internal/failure
            - github.com/millrace-go/millrace/internal/postgres
        debezium:
          list-mode: lax
          files: ["${config-path}/internal/debezium/**", "!$test"]
          deny: *module
          allow: [github.com/millrace-go/millrace/event]
        archive:
          list-mode: lax
          files: ["${config-path}/internal/archive/**", "!$test"]
          deny: *module
          allow: [github.com/millrace-go/millrace/event]
        router:
          list-mode: lax
          files: ["${config-path}/router/**", "!$test"]
          deny: *module
          allow:
            - github.com/millrace-go/millrace/internal/backoff
            - github.com/millrace-go/millrace/internal/debezium/routed
            - github.com/millrace-go/millrace/internal/pause
            - github.com/millrace-go/millrace/internal/packed
            - github.com/millrace-go/millrace/internal/logkeys
            - github.com/millrace-go/millrace/internal/guard
            - github.com/millrace-go/millrace/internal/carried
            - github.com/millrace-go/millrace/internal/slicing
            - github.com/millrace-go/millrace/retention
            - github.com/millrace-go/millrace/internal/loop
            - github.com/millrace-go/millrace/internal/outage
            - github.com/millrace-go/millrace/internal/hiding
            - github.com/millrace-go/millrace/internal/failure
            - github.com/millrace-go/millrace/event
            - github.com/millrace-go/millrace/outbox
            - github.com/millrace-go/millrace/inbox
            - github.com/millrace-go/millrace/forwarder
            - github.com/millrace-go/millrace/middleware
            - github.com/millrace-go/millrace/handlers
            - github.com/millrace-go/millrace/router
            - github.com/millrace-go/millrace/internal/postgres
            - github.com/millrace-go/millrace/internal/sentinel
        carrier:
          list-mode: lax
          files: ["${config-path}/carrier/**", "!$test"]
          deny: *module
          allow:
            - github.com/millrace-go/millrace/internal/backoff
            - github.com/millrace-go/millrace/event
            - github.com/millrace-go/millrace/outbox
            - github.com/millrace-go/millrace/inbox
            - github.com/millrace-go/millrace/kafka
            - github.com/millrace-go/millrace/internal/lease
            - github.com/millrace-go/millrace/internal/loop
            - github.com/millrace-go/millrace/internal/outage
            - github.com/millrace-go/millrace/internal/postgres
        pipeline:
          list-mode: lax
          files: ["${config-path}/pipeline/**", "!$test"]
          deny: *module
          allow:
            - github.com/millrace-go/millrace/carrier
            - github.com/millrace-go/millrace/metrics
            - github.com/millrace-go/millrace/migrations
            - github.com/millrace-go/millrace/pgxtx
            - github.com/millrace-go/millrace/ledger
            - github.com/millrace-go/millrace/retention
            - github.com/millrace-go/millrace/internal/loop
            - github.com/millrace-go/millrace/internal/views/topicinfo
            - github.com/millrace-go/millrace/internal/joinwait
            - github.com/millrace-go/millrace/internal/pause
            - github.com/millrace-go/millrace/event
            - github.com/millrace-go/millrace/outbox
            - github.com/millrace-go/millrace/inbox
            - github.com/millrace-go/millrace/kafka
            - github.com/millrace-go/millrace/forwarder
            - github.com/millrace-go/millrace/middleware
            - github.com/millrace-go/millrace/handlers
            - github.com/millrace-go/millrace/router
            - github.com/millrace-go/millrace/pipeline
            - github.com/millrace-go/millrace/internal/postgres
            - github.com/millrace-go/millrace/internal/sentinel
        metrics:
          list-mode: lax
          files: ["${config-path}/metrics/**", "!$test"]
          deny: *module
          allow:
            - github.com/millrace-go/millrace/internal/progress
            - github.com/millrace-go/millrace/internal/joinwait
            - github.com/millrace-go/millrace/event
            - github.com/millrace-go/millrace/outbox
            - github.com/millrace-go/millrace/inbox
            - github.com/millrace-go/millrace/kafka
            - github.com/millrace-go/millrace/ledger
            - github.com/millrace-go/millrace/retention
            - github.com/millrace-go/millrace/metrics
            - github.com/millrace-go/millrace/internal/views/inspect
            - github.com/millrace-go/millrace/internal/postgres
        service:
          list-mode: lax
          files: ["${config-path}/internal/tools/service/**", "!$test"]
          deny: *module
          allow: [github.com/millrace-go/millrace/internal/tools/service]
        testkit:
          list-mode: lax
          files: ["${config-path}/internal/tools/testkit/**", "!$test"]
          deny: *module
          allow:
            - github.com/millrace-go/millrace/internal/tools/service
            - github.com/millrace-go/millrace/internal/tools/testkit
            - github.com/millrace-go/millrace/migrations
        # The application's parts know the libraries and not each other; cmd/app puts them together.
        config:
          list-mode: lax
          files: ["${config-path}/config/**", "!$test"]
          deny: &parts
            - pkg: github.com/millrace-go/millrace/cmd
              desc: nothing depends on a command
            - pkg: github.com/millrace-go/millrace/config
              desc: settings are handed in as plain values by cmd/app
            - pkg: github.com/millrace-go/millrace/console
              desc: only cmd/app knows the console
            - pkg: github.com/millrace-go/millrace/lab
              desc: only cmd/app knows the lab
            - pkg: github.com/spf13/cobra
              desc: only cmd/app knows the command line
          allow: [github.com/millrace-go/millrace/config]
        console:
          list-mode: lax
          files: ["${config-path}/console/**", "!$test"]
          deny: *parts
          allow: [github.com/millrace-go/millrace/console]
        lab:
          list-mode: lax
          files: ["${config-path}/lab/**", "!$test"]
          deny: # it trusts nothing of the product
            - pkg: github.com/millrace-go/millrace
              desc: it does not lie below this package, see the import directions in .golangci.yml
            - pkg: github.com/spf13
              desc: only cmd/app knows the command line
          allow: [github.com/millrace-go/millrace/event, github.com/millrace-go/millrace/lab]
        # The lab's processes are a program on the public packages, and whatever helps it.
        crash:
          list-mode: lax
          files: ["${config-path}/cmd/app/internal/crash/**", "!$test"]
          deny:
            - pkg: github.com/millrace-go/millrace/cmd/app/internal
              desc: the lab runs on the public packages
            - pkg: github.com/millrace-go/millrace/internal
              desc: the lab is given its services
          allow:
            - github.com/millrace-go/millrace/internal/backoff
            - github.com/millrace-go/millrace/cmd/app/internal/broker
            - github.com/millrace-go/millrace/cmd/app/internal/crash
            - github.com/millrace-go/millrace/internal/postgres
        # Whatever is not part of the application or of the tests is a library for other people's programs.
        library:
          list-mode: lax
          files:
            - $all
            - "!$test"
            - "!${config-path}/cmd/**"
            - "!${config-path}/config/**"
            - "!${config-path}/console/**"
            - "!${config-path}/lab/**"
            - "!${config-path}/millracetest/**"
            - "!${config-path}/examples/**"
            - "!${config-path}/internal/**"
            - "!${config-path}/integration/**"
          deny:
            - pkg: github.com/millrace-go/millrace/config
              desc: settings are plain values of the caller
            - pkg: github.com/millrace-go/millrace/console
              desc: only cmd/app knows the console
            - pkg: github.com/millrace-go/millrace/lab
              desc: only cmd/app knows the lab
            - pkg: github.com/millrace-go/millrace/cmd
              desc: nothing depends on a command
            - pkg: github.com/millrace-go/millrace/internal
              desc: the other internal packages are for tests and the application
            - pkg: github.com/fergusstrange/embedded-postgres
              desc: a library starts no service
            - pkg: github.com/twmb/franz-go/pkg/kfake
              desc: a library starts no service
            - pkg: github.com/spf13
              desc: a library has no command line
            - pkg: github.com/knadh/koanf
              desc: a library reads no configuration
            - pkg: github.com/stretchr/testify
              desc: for tests
            - pkg: log
              desc: a library logs through watermill.LoggerAdapter
            - pkg: github.com/pkg/errors
              desc: errors and fmt.Errorf
          allow:
            - github.com/millrace-go/millrace/internal/debezium
            - github.com/millrace-go/millrace/internal/slicing
            - github.com/millrace-go/millrace/internal/cause
            - github.com/millrace-go/millrace/internal/views/topicinfo
            - github.com/millrace-go/millrace/internal/progress
            - github.com/millrace-go/millrace/internal/outage
            - github.com/millrace-go/millrace/internal/joinwait
            - github.com/millrace-go/millrace/internal/errortext
            - github.com/millrace-go/millrace/internal/pause
            - github.com/millrace-go/millrace/internal/offsets
            - github.com/millrace-go/millrace/internal/unexplained
            - github.com/millrace-go/millrace/internal/packed
            - github.com/millrace-go/millrace/internal/repeats
            - github.com/millrace-go/millrace/internal/failure
            - github.com/millrace-go/millrace/internal/guard
            - github.com/millrace-go/millrace/internal/hiding
            - github.com/millrace-go/millrace/internal/otherheaders
            - github.com/millrace-go/millrace/internal/followup
            - github.com/millrace-go/millrace/internal/attached
            - github.com/millrace-go/millrace/internal/carried
            - github.com/millrace-go/millrace/internal/nested
            - github.com/millrace-go/millrace/internal/logkeys
            - github.com/millrace-go/millrace/internal/confirmed
            - github.com/millrace-go/millrace/internal/envelope
            - github.com/millrace-go/millrace/internal/lease
            - github.com/millrace-go/millrace/internal/archive
            - github.com/millrace-go/millrace/internal/callers
            - github.com/millrace-go/millrace/internal/coordinator
            - github.com/millrace-go/millrace/internal/views/inspect
            - github.com/millrace-go/millrace/internal/loop
            - github.com/millrace-go/millrace/internal/postgres
            - github.com/millrace-go/millrace/internal/sentinel
            - github.com/millrace-go/millrace/internal/backoff
        coordinator:
          list-mode: lax
          files: ["${config-path}/internal/coordinator/**", "!$test"]
          deny: *module
        envelope:
          list-mode: lax
          files: ["${config-path}/internal/envelope/**", "!$test"]
          deny: *module
          allow: [github.com/millrace-go/millrace/internal/guard, github.com/millrace-go/millrace/event, github.com/millrace-go/millrace/internal/callers]
        callers:
          list-mode: lax
          files: ["${config-path}/internal/callers/**", "!$test"]
          deny: *module
        otel:
          list-mode: lax
          files: ["${config-path}/otel/**", "!$test"]
          deny: *module
          allow:
            - github.com/millrace-go/millrace/event
            - github.com/millrace-go/millrace/inbox
            - github.com/millrace-go/millrace/outbox
        followup:
          list-mode: lax
          files: ["${config-path}/internal/followup/**", "!$test"]
          deny: *module
        errortext:
          list-mode: lax
          files: ["${config-path}/internal/errortext/**", "!$test"]
          deny: *module
        job:
          list-mode: lax
          files: ["${config-path}/job/**", "!$test"]
          deny: *module
          allow:
            - github.com/millrace-go/millrace/inbox
            - github.com/millrace-go/millrace/ledger
            - github.com/millrace-go/millrace/internal/postgres
            - github.com/millrace-go/millrace/internal/sentinel
            - github.com/millrace-go/millrace/internal/backoff
        audit:
          list-mode: lax
          files: ["${config-path}/audit/**", "!$test"]
          deny: *module
          allow: [github.com/millrace-go/millrace/internal/postgres]
        pause:
          list-mode: lax
          files: ["${config-path}/internal/pause/**", "!$test"]
          deny: *module
          allow: [github.com/millrace-go/millrace/internal/attached, github.com/millrace-go/millrace/internal/postgres]
        cause:
          list-mode: lax
          files: ["${config-path}/internal/cause/**", "!$test"]
          deny: *module
          allow: [github.com/millrace-go/millrace/internal/postgres, github.com/millrace-go/millrace/event, github.com/millrace-go/millrace/internal/carried]
        packed:
          list-mode: lax
          files: ["${config-path}/internal/packed/**", "!$test"]
          deny: *module
          allow:
            - github.com/millrace-go/millrace/event
        unexplained:
          list-mode: lax
          files: ["${config-path}/internal/unexplained/**", "!$test"]
          deny: *module
          allow:
            - github.com/millrace-go/millrace/event
        otherheaders:
          list-mode: lax
          files: ["${config-path}/internal/otherheaders/**", "!$test"]
          deny: *module
        hiding:
          list-mode: lax
          files: ["${config-path}/internal/hiding/**", "!$test"]
          deny: *module
          allow: [github.com/millrace-go/millrace/event]
        guard:
          list-mode: lax
          files: ["${config-path}/internal/guard/**", "!$test"]
          deny: *module
          allow: [github.com/millrace-go/millrace/event, github.com/millrace-go/millrace/internal/logkeys]
        slicing:
          list-mode: lax
          files: ["${config-path}/internal/slicing/**", "!$test"]
          deny: *module
          allow: [github.com/millrace-go/millrace/event]
        repeats:
          list-mode: lax
          files: ["${config-path}/internal/repeats/**", "!$test"]
          deny: *module
        logkeys:
          list-mode: lax
          files: ["${config-path}/internal/logkeys/**", "!$test"]
          deny: *module
          allow: [github.com/millrace-go/millrace/event]
        inspect:
          list-mode: lax
          files: ["${config-path}/internal/views/inspect/**", "!$test"]
          deny: *module
          allow:
            - github.com/millrace-go/millrace/event
            - github.com/millrace-go/millrace/inbox
            - github.com/millrace-go/millrace/outbox
            - github.com/millrace-go/millrace/internal/postgres
        peers:
          list-mode: lax
          files: ["${config-path}/internal/views/peers/**", "!$test"]
          deny: *module
          allow:
            - github.com/millrace-go/millrace/event
            - github.com/millrace-go/millrace/inbox
            - github.com/millrace-go/millrace/outbox
            - github.com/millrace-go/millrace/internal/postgres
            - github.com/millrace-go/millrace/internal/views/inspect
        progress:
          list-mode: lax
          files: ["${config-path}/internal/progress/**", "!$test"]
          deny: *module
          allow: [github.com/millrace-go/millrace/internal/postgres, github.com/millrace-go/millrace/internal/typed]
        offsets:
          list-mode: lax
          files: ["${config-path}/internal/offsets/**", "!$test"]
          deny: *module
          allow: [github.com/millrace-go/millrace/internal/offsets, github.com/millrace-go/millrace/internal/postgres]
        topicinfo:
          list-mode: lax
          files: ["${config-path}/internal/views/topicinfo/**", "!$test"]
          deny: *module
          allow: [github.com/millrace-go/millrace/internal/coordinator, github.com/millrace-go/millrace/retention]
        outage:
          list-mode: lax
          files: ["${config-path}/internal/outage/**", "!$test"]
          deny: *module
        loop:
          list-mode: lax
          files: ["${config-path}/internal/loop/**", "!$test"]
          deny: *module
          allow: [github.com/millrace-go/millrace/internal/backoff, github.com/millrace-go/millrace/internal/outage]
        lease:
          list-mode: lax
          files: ["${config-path}/internal/lease/**", "!$test"]
          deny: *module
          allow: [github.com/millrace-go/millrace/internal/backoff, github.com/millrace-go/millrace/internal/postgres]
        postgres:
          list-mode: lax
          files: ["${config-path}/internal/postgres/**", "!$test"]
          deny: *module
          allow: [github.com/millrace-go/millrace/internal/guard, github.com/millrace-go/millrace/internal/backoff, github.com/millrace-go/millrace/internal/attached]
        backoff:
          list-mode: lax
          files: ["${config-path}/internal/backoff/**", "!$test"]
          deny: *module
        sentinel:
          list-mode: lax
          files: ["${config-path}/internal/sentinel/**", "!$test"]
          deny: *module
        # These packages work with any broker: docs/decisions/0021-where-drivers-and-the-kafka-client-end.md.
        no-kafka-client:
          list-mode: lax
          files:
            - "${config-path}/event/**"
            - "${config-path}/migrations/**"
            - "${config-path}/outbox/**"
            - "${config-path}/forwarder/**"
            - "${config-path}/inbox/**"
            - "${config-path}/pgxtx/**"
            - "${config-path}/millracetest/**"
            - "${config-path}/internal/tools/service/supervised/**"
            - "${config-path}/handlers/**"
            - "${config-path}/middleware/**"
            - "${config-path}/router/**"
            - "${config-path}/retention/**"
            - "${config-path}/erasure/**"
            - "!$test"
          deny:
            - pkg: github.com/millrace-go/millrace/kafka
              desc: &any-broker a program on another broker would build a Kafka client
            - {pkg: github.com/ThreeDotsLabs/watermill-kafka, desc: *any-broker}
            - {pkg: github.com/IBM/sarama, desc: *any-broker}
            - {pkg: github.com/twmb/franz-go, desc: *any-broker}
