# Runs the same checks as `.ci/run` on a developer's machine.
# This workflow has not run on GitHub yet.
name: CI

on:
  push:
    branches: [main]
  pull_request:
  workflow_call:

permissions:
  contents: read

concurrency:
  group: ci-${{ github.ref }}
  cancel-in-progress: ${{ github.event_name == 'pull_request' }}

jobs:
  test:
    runs-on: ubuntu-24.04
    timeout-minutes: 120
    steps:
      - uses: actions/checkout@v5
        with:
          persist-credentials: false
          # The upgrade tests build earlier commits.
          fetch-depth: 0
      - uses: actions/setup-go@v6
        with:
          go-version: "1.27"
          check-latest: true
          cache: false
      - name: Install the pinned Rust toolchain
        run: rustup toolchain install
      - name: Cache the dependencies, the control plane and the test tools
        id: cache
        uses: actions/cache/restore@v4
        with:
          path: ~/.cache/reprieve
          # A key is never written twice, and each run must save its test history for the rotation.
          key: ci-${{ runner.arch }}-${{ hashFiles('tools/**/go.sum', 'Cargo.lock') }}-${{ github.run_id }}
          restore-keys: ci-${{ runner.arch }}-${{ hashFiles('tools/**/go.sum', 'Cargo.lock') }}-
      # The movers need root. This runner cannot start the real node, which needs Debian 12 and cgroup v1.
      - run: sudo --preserve-env env "PATH=$PATH" "HOME=$HOME" DEADLINE_SECONDS=6900 MORE_SKIPS=.ci/allowed-skips-github .ci/run
      - run: sudo chown -R "$USER" ~/.cache ~/go
        if: always()
      - uses: actions/cache/save@v4
        if: always()
        with:
          path: ~/.cache/reprieve
          key: ${{ steps.cache.outputs.cache-primary-key }}
      - name: Check the workflows
        run: go run github.com/rhysd/actionlint/cmd/actionlint@v1.7.9

  # Without the real node, only this job gives a deleted PVC its disk back.
  acceptance:
    runs-on: ubuntu-24.04
    timeout-minutes: 90
    steps:
      - uses: actions/checkout@v5
        with:
          persist-credentials: false
      - uses: actions/setup-go@v6
        with:
          go-version: "1.27"
          check-latest: true
          cache: false
      - name: Install the pinned Rust toolchain
        run: rustup toolchain install
      - name: Build the image and the plugin
        run: |
          cargo install --locked cargo-auditable
          cargo image > reprieve.tar
          cp "target/$(rustc --print host-tuple)/release/reprieve" ~/.cargo/bin/kubectl-reprieve
      - name: Start kind
        run: |
          go install sigs.k8s.io/kind@v0.30.0
          kind create cluster --kubeconfig kind.kubeconfig --wait 5m
          kind load image-archive reprieve.tar
      - name: Undo the deletion of a PVC
        run: |
          version=$(sed -n 's/^version = "\(.*\)"/\1/p' Cargo.toml | head -1)
          tests/acceptance/run.sh --kubeconfig kind.kubeconfig --image "reprieve:$version"
          echo "::warning::No volume was copied or restored from a bucket, because this job has no bucket."
