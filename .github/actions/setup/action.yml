name: setup
description: Installs Go, micromamba and the servers that the tests start.
runs:
  using: composite
  steps:
    - uses: actions/setup-go@v5
      with:
        go-version: "1.26"
        cache-dependency-path: "**/go.sum"
    - uses: mamba-org/setup-micromamba@v2
      with:
        init-shell: none
    - run: sudo env "PATH=$PATH" scripts/servers
      shell: bash
