# Runs the release check and the soak tests each week, in Debian 12. Both are described in test/release/README.md.
name: Weekly

on:
  schedule:
    - cron: "17 2 * * 6"
  workflow_dispatch:

permissions:
  contents: read

jobs:
  check:
    name: ${{ matrix.name }}
    strategy:
      fail-fast: false
      matrix:
        # A job may take six hours, so the soak tests come in parts.
        include:
          - { name: Release check }
          - { name: Soak of tables, part: table/ }
          - { name: Soak of consumers and managed databases, part: (receive|managed)/ }
          - { name: Soak of the rest, part: "^(?!.*(table|receive|managed)/)" }
    runs-on: ubuntu-24.04
    timeout-minutes: 360
    container:
      image: debian:12
      # As in ci.yml. The test of the Debian package also needs namespaces.
      options: --init --shm-size=2g --privileged
    env:
      LANG: C.UTF-8
    steps:
      - name: Install git and make
        run: |
          apt-get update -q
          DEBIAN_FRONTEND=noninteractive apt-get install -qy --no-install-recommends ca-certificates git make procps

      - uses: actions/checkout@v6
        with:
          fetch-depth: 0
          persist-credentials: false

      - name: Let git use the checkout
        run: git config --system --add safe.directory "$GITHUB_WORKSPACE"

      - uses: mamba-org/setup-micromamba@v3
        with:
          init-shell: none
      - uses: actions/setup-go@v6
        with:
          go-version: stable
          cache: false
      - uses: actions/setup-node@v5
        with:
          node-version: 22

      - if: ${{ !matrix.part }}
        run: make release-check

      # make also fails for the other parts, which have not run. So the list of results decides.
      - if: ${{ matrix.part }}
        name: make soak
        run: |
          make soak ONLY="$PART" || true
          grep -q '^passed: ' build/soak/list.txt
          if grep '^failed: ' build/soak/list.txt || grep '^not run: ' build/soak/list.txt | grep -P "$PART"; then exit 1; fi
        env:
          PART: ${{ matrix.part }}

      - uses: actions/upload-artifact@v6
        if: always()
        with:
          name: logs-${{ strategy.job-index }}
          path: |
            build/soak
            build/release-check-*
