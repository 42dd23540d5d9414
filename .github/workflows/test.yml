name: test

on:
  push:
    branches: [main]
  pull_request:
  workflow_dispatch:
    inputs:
      parts:
        description: Parts of the long tests to run instead, such as "mutations race"
        default: ""

permissions:
  contents: read

concurrency:
  group: ${{ github.workflow }}-${{ github.ref }}-${{ github.event_name }}
  cancel-in-progress: ${{ github.event_name == 'pull_request' }}

jobs:
  test:
    runs-on: ubuntu-24.04
    timeout-minutes: ${{ inputs.parts && 360 || 90 }}
    # The tests install Debian's packages, and create loop devices, network namespaces and control
    # groups. The latter can have limits only below the machine's own root.
    container:
      image: golang:1.26-bookworm
      options: --privileged --cgroupns=host --init --volume /dev:/dev --volume /tmp
    defaults:
      run:
        shell: bash
    steps:
      - uses: actions/checkout@v5
        with:
          fetch-depth: 0 # the API check and the upgrade tests build earlier releases
          persist-credentials: false
      - run: git config --global --add safe.directory "$GITHUB_WORKSPACE"
      # scripts/install-deps takes ruff, Helm, Kubernetes and SeaweedFS from conda-forge.
      - uses: mamba-org/setup-micromamba@v2
        with:
          micromamba-binary-path: /usr/local/bin/micromamba
          init-shell: none
      - uses: actions/cache@v4
        with:
          path: |
            /go
            ~/.cache
          key: test-${{ hashFiles('**/go.sum', 'scripts/go-tool') }}
      - if: ${{ !inputs.parts }}
        run: .ci/run
      - if: ${{ inputs.parts }}
        env:
          PARTS: ${{ inputs.parts }}
        run: |
          read -ra parts <<<"$PARTS"
          scripts/test long --strict "${parts[@]}"
