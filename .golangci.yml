# The house rules that a machine can hold. The rules for imports are in internal/tools/layers/rules_test.go.
version: "2"

run:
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
        - (*github.com/millrace-go/millrace/internal/database/postgres.Rows).Close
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
        - pattern: ^(assert|require)\.Never$
          msg: use testkit.Never, whose last check ends before the test does
        - pattern: ^testing\.Short$
          msg: give a slow test the build tag gate or full
    godox:
      keywords: [TODO, FIXME, XXX, HACK]
    gomoddirectives:
      replace-allow-list: [github.com/millrace-go/millrace, github.com/millrace-go/millrace/orm/sqlxtx] # the modules below this one are tested against them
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
