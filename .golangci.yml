version: "2"

run:
  build-tags: [full, incidents, nomsgpack]

linters:
  default: none
  enable:
    - asciicheck
    - bidichk
    - copyloopvar
    - errcheck
    - errorlint
    - govet
    - ineffassign
    - lll
    - misspell
    - modernize
    - nolintlint
    - revive
    - staticcheck
    - unconvert
    - unused
    - usestdlibvars
    - wastedassign
  settings:
    lll:
      line-length: 120
      tab-width: 4
    nolintlint:
      require-explanation: true
      require-specific: true
    revive:
      rules:
        - name: context-as-argument
        - name: error-naming
        - name: error-return
        - name: exported
          arguments: [disableStutteringCheck]
        - name: package-comments
        - name: receiver-naming
        - name: redefines-builtin-id
        - name: var-declaration
  exclusions:
    presets:
      - std-error-handling
    rules:
      # A constant of a group is explained as "Name: what it means", which reads better in a list than a sentence does.
      - linters: [revive]
        text: "comment on exported const .* should be of the form"
      # The non-test files of the root package, tracking and localcache have no long line. scripts/line-length checks
      # the changed lines of the other packages.
      - linters: [lll]
        path-except: '^(tracking/|localcache/)?[^/]+\.go$'
      - linters: [lll]
        path: '_test\.go$'
      # A URL cannot be wrapped.
      - linters: [lll]
        source: '^\s*// (\[[^\]]+\]: )?https://\S+$'

formatters:
  enable:
    - gofmt

issues:
  max-issues-per-linter: 0
  max-same-issues: 0
