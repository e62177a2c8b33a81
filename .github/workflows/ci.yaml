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
    timeout-minutes: 150
    env:
      # Set this repository variable to the URL of a Debian mirror. The real node takes its parts from there.
      DEBIAN_MIRROR: ${{ vars.DEBIAN_MIRROR }}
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
      - uses: mamba-org/setup-micromamba@v2
        with:
          micromamba-binary-path: /home/runner/.local/bin/micromamba
          init-shell: none
      - name: Let the runner's user start the real node
        run: |
          sudo apt-get update && sudo apt-get install --yes debian-archive-keyring uidmap
          sudo sysctl kernel.apparmor_restrict_unprivileged_userns=0
          grep -q "^$USER:" /etc/subuid || sudo usermod --add-subuids 1000000-1065535 --add-subgids 1000000-1065535 "$USER"
      - run: DEADLINE_SECONDS=6900 .ci/run
      - name: Recover the rows of three databases
        run: ~/.cache/reprieve/ci/target/debug/reprieve demo --with-data
      - uses: actions/cache/save@v4
        if: always()
        with:
          path: ~/.cache/reprieve
          key: ${{ steps.cache.outputs.cache-primary-key }}
      - name: Check the workflows
        run: go run github.com/rhysd/actionlint/cmd/actionlint@v1.7.9

  # Follows the trial guide on a cluster that others have built.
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
          docker build --tag reprieve:trial .
          cargo install --locked --path . --no-default-features --bin kubectl-reprieve
      - name: Start kind
        run: |
          go install sigs.k8s.io/kind@v0.30.0
          kind create cluster --kubeconfig kind.kubeconfig --wait 5m
          kind load docker-image reprieve:trial
      - name: Start a bucket that both the runner and kind's Pods reach
        run: |
          address=$(docker exec kind-control-plane ip -4 route show default | cut -d' ' -f3)
          go build -C tools/s3 -o "$RUNNER_TEMP/" tool
          mkdir -p "$RUNNER_TEMP/s3/backups"
          "$RUNNER_TEMP/versitygw" --access trial --secret not-a-secret --quiet --port "$address:8333" posix "$RUNNER_TEMP/s3" >"$RUNNER_TEMP/s3.log" 2>&1 &
          echo "AWS_ENDPOINT=http://$address:8333" >>"$GITHUB_ENV"
      - name: Undo the deletion of a PVC, and restore a copy
        env:
          AWS_ACCESS_KEY_ID: trial
          AWS_SECRET_ACCESS_KEY: not-a-secret
          AWS_ALLOW_HTTP: "true"
          AWS_REGION: us-east-1
        run: tests/acceptance/run.sh --kubeconfig kind.kubeconfig --image reprieve:trial --store s3://backups/reprieve
