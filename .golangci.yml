# make golangci-lint runs these checks on new code, tests included.
version: "2"
linters:
  default: standard
  enable:
    - containedctx # ctx is never stored
    - copyloopvar
    - errorlint
    - misspell
    - nilerr
    - nolintlint
    - revive
    - unconvert
    - usetesting
  settings:
    errcheck:
      exclude-functions:
        - (io.Closer).Close
    govet:
      enable:
        - shadow # a shadowed err can drop an error that guards data
    revive:
      rules:
        - name: exported # every exported name has its contract
        - name: context-as-argument
        - name: error-naming
        - name: error-strings
        - name: package-comments
        - name: unexported-return
  exclusions:
    generated: strict
    rules:
      - path: _test\.go
        linters: [errcheck, revive]
      - path: examples/(adapters|migrating|mistakes)/ # they unlock as users do
        source: ^\s*(defer|go)\s
        linters: [errcheck]
      - path: examples/ # at exit, locks expire and the server closes connections
        source: ^\s*defer (locker|db|conn|client)\.Close\(
        linters: [errcheck]
      - path: (^|/)(examples/|example[^/]*_test\.go$) # code that users copy calls every error err
        text: "^shadow:"
        linters: [govet]
issues:
  max-issues-per-linter: 0
  max-same-issues: 0
formatters:
  enable:
    - gofmt
