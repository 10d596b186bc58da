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

formatters:
  enable:
    - gofmt

issues:
  max-issues-per-linter: 0
  max-same-issues: 0
