# Runs every long test, so that none is broken unnoticed. The random tests draw new seeds each time.
# A skip fails, unless tests/gate/exempt gives its reason.
name: long

on:
  schedule:
    - cron: "17 1 * * 6"
  workflow_dispatch:

permissions:
  contents: read

defaults:
  run:
    shell: bash

jobs:
  parts:
    runs-on: ubuntu-24.04
    outputs:
      parts: ${{ steps.list.outputs.parts }}
    steps:
      - uses: actions/checkout@v5
        with:
          persist-credentials: false
      - uses: actions/setup-go@v6
        with:
          go-version-file: go.mod
      - id: list
        run: |
          parts=$(scripts/test long --parts)
          echo "parts=$(jq -Rnc '[inputs]' <<<"$parts")" >>"$GITHUB_OUTPUT"

  long:
    needs: parts
    strategy:
      fail-fast: false
      matrix:
        part: ${{ fromJSON(needs.parts.outputs.parts) }}
    runs-on: ubuntu-24.04
    timeout-minutes: 360
    # As in test.yml. The hosts' overlays cannot lie on the container's own, so /tmp is a volume.
    container:
      image: golang:1.26-bookworm
      options: --privileged --cgroupns=host --init --volume /dev:/dev --volume /tmp
    steps:
      - uses: actions/checkout@v5
        with:
          fetch-depth: 0
          persist-credentials: false
      - run: git config --global --add safe.directory "$GITHUB_WORKSPACE"
      # scripts/install-deps takes ruff, Helm, Kubernetes and SeaweedFS from conda-forge.
      - uses: mamba-org/setup-micromamba@v2
        with:
          micromamba-binary-path: /usr/local/bin/micromamba
          init-shell: none
      - env:
          PART: ${{ matrix.part }}
        run: scripts/test long --strict "$PART"
      # The output of failed tests, the site's journals, and the inputs that a fuzzer has found.
      - if: ${{ failure() }}
        run: |
          { echo .test/logs; find /tmp -maxdepth 1 -name 'site-*'; git ls-files -o --exclude-standard; } >/tmp/evidence
          tar -czf evidence.tar.gz -T /tmp/evidence
      - if: ${{ failure() }}
        uses: actions/upload-artifact@v4
        with:
          name: evidence-${{ strategy.job-index }}
          path: evidence.tar.gz
