version: "2"

run:
  build-tags: [clusters, release, vitess] # so that their tests are checked, too

linters:
  default: none
  enable:
    - errcheck
    - errorlint
    - gosec
    - govet
    - ineffassign
    - misspell
    - nilerr
    - noctx
    - nolintlint
    - paralleltest
    - revive
    - rowserrcheck
    - sqlclosecheck
    - staticcheck
    - thelper
    - unconvert
    - unparam
    - unused
    - usetesting
  settings:
    errcheck:
      exclude-functions:
        - (*database/sql.DB).Close
        - (*database/sql.Conn).Close
        - (*database/sql.Rows).Close
        - (*database/sql.Stmt).Close
        - (*os.File).Close
        - (io.Closer).Close
        - (net.Conn).Close
        - (net.Listener).Close
        - os.RemoveAll
        - fmt.Fprint
        - fmt.Fprintf
        - fmt.Fprintln
    errorlint:
      errorf-multi: true
    gosec:
      excludes:
        - G115 # lengths and milliseconds are bounded where they are converted
        - G202 # the only strings put into SQL are validated and quoted table names
        - G201
        - G404 # random pauses need no cryptography
    nolintlint:
      require-explanation: true
      require-specific: true
    thelper:
      test:
        begin: false # functions that are subtests of several engines or brokers
      tb:
        name: false
    revive:
      rules:
        - name: exported
        - name: package-comments
        - name: error-naming
        - name: error-strings
        - name: receiver-naming
        - name: unexported-return
        - name: indent-error-flow
        - name: superfluous-else
        - name: unreachable-code
        - name: unused-parameter
  exclusions:
    rules:
      - path: (_test\.go|^tests/|^servers/|^cmd/|^testdb/|^_examples/)
        linters: [gosec, noctx]
      - path: _test\.go
        linters: [unparam] # a parameter that all calls agree on still says what they agree on
      - path: ^tests/operating/deprecated/
        text: SA1019 # these tests are about the deprecated API
        linters: [staticcheck]

issues:
  max-same-issues: 0

formatters:
  enable: [gofumpt, gci]
  settings:
    gci:
      sections:
        - standard
        - default
        - prefix(github.com/watermill-inbox/inbox)
