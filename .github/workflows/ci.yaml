name: CI
on:
  push:
    branches: [main]
  pull_request:

permissions:
  contents: read

jobs:
  checks:
    runs-on: ubuntu-24.04
    timeout-minutes: 45
    steps:
      - uses: actions/checkout@v7
      # The `rust-version` of Cargo.toml. A newer clippy has new lints, which must not fail an unrelated change.
      - run: rustup toolchain install 1.100 --component clippy,rustfmt && rustup default 1.100
      # `make current-server` installs its Redis with micromamba.
      - uses: mamba-org/setup-micromamba@v3
      # The tests of sandboxes and host names need user namespaces, which Ubuntu 24.04 restricts.
      - run: sudo sysctl -w kernel.apparmor_restrict_unprivileged_userns=0
      - run: bash .ci/run

  # A new Cargo or compiler can break the build of a user, whom the pin above does not protect.
  stable:
    runs-on: ubuntu-24.04
    timeout-minutes: 45
    steps:
      - uses: actions/checkout@v7
      - run: rustup toolchain install stable --profile minimal && rustup default stable
      - run: sudo sysctl -w kernel.apparmor_restrict_unprivileged_userns=0
      - run: make test
