# Publishes a version when its tag, such as v0.4.0, is pushed. The image goes to the registry that
# the repository variable IMAGE_REPOSITORY names, with the secrets REGISTRY_USER and
# REGISTRY_PASSWORD. The other files go to a draft release.
# This workflow passes actionlint but has not run on GitHub yet.
name: Release

on:
  push:
    tags: ["v*"]

permissions:
  contents: read

defaults:
  run:
    shell: bash

jobs:
  test:
    uses: ./.github/workflows/ci.yaml

  build:
    strategy:
      matrix:
        include:
          - {runner: ubuntu-24.04, platform: linux-amd64}
          - {runner: ubuntu-24.04-arm, platform: linux-arm64}
          - {runner: macos-15, platform: darwin-arm64}
          - {runner: macos-15-intel, platform: darwin-amd64}
    runs-on: ${{ matrix.runner }}
    steps:
      - uses: actions/checkout@v5
        with:
          persist-credentials: false
      - name: Install the pinned Rust toolchain
        run: rustup toolchain install
      - name: Check that the tag matches the version
        run: grep -qxF "version = \"${GITHUB_REF_NAME#v}\"" Cargo.toml
      - name: Build the static operator and plugin
        if: runner.os == 'Linux'
        env:
          RUSTFLAGS: -Ctarget-feature=+crt-static
          CARGO_PROFILE_RELEASE_STRIP: symbols
        run: |
          RUSTFLAGS='' cargo install --locked cargo-auditable
          cargo auditable build --release --locked --no-default-features --bins --target host-tuple
          mkdir out && cp target/*/release/{reprieve,kubectl-reprieve} out/
      - name: Build the plugin
        if: runner.os == 'macOS'
        run: |
          cargo build --release --locked --no-default-features --bin kubectl-reprieve
          mkdir out && cp target/release/kubectl-reprieve out/
      - uses: actions/upload-artifact@v4
        with:
          name: ${{ matrix.platform }}
          path: out/

  package:
    needs: build
    runs-on: ubuntu-24.04
    env:
      IMAGE_REPOSITORY: ${{ vars.IMAGE_REPOSITORY }}
    steps:
      - uses: actions/checkout@v5
        with:
          persist-credentials: false
      - uses: actions/download-artifact@v5
        with:
          path: bin
      # Without Go, `reprieve image` only warns and leaves restic out.
      - uses: actions/setup-go@v6
        with:
          # The newest patch, because the image's restic needs the fixes of Go's library.
          go-version: "1.27"
          check-latest: true
          cache: false
      - name: Package the image, chart, plugin and SBOMs
        run: |
          mkdir dist layout
          install bin/linux-amd64/reprieve reprieve
          ./reprieve image --with-restic bin/linux-*/reprieve > dist/reprieve-image.tar
          ./reprieve krew --out dist bin/*/kubectl-reprieve \
            --url "$GITHUB_SERVER_URL/$GITHUB_REPOSITORY/releases/download/$GITHUB_REF_NAME"
          .ci/package-chart "$IMAGE_REPOSITORY" dist
          tar -xf dist/reprieve-image.tar -C layout
          grep -rlI '"bomFormat":"CycloneDX"' layout/blobs | while read -r sbom; do
            cp "$sbom" "dist/sbom-$(basename "$sbom" | cut -c1-12).cdx.json"
          done
      - uses: actions/upload-artifact@v4
        with:
          name: dist
          path: dist/

  # Runs each program from the files that users will download, on its own platform.
  run:
    needs: package
    strategy:
      matrix:
        include:
          - {runner: ubuntu-24.04, platform: linux-amd64}
          - {runner: ubuntu-24.04-arm, platform: linux-arm64}
          - {runner: macos-15, platform: darwin-arm64}
          - {runner: macos-15-intel, platform: darwin-amd64}
    runs-on: ${{ matrix.runner }}
    steps:
      - uses: actions/download-artifact@v5
        with:
          name: dist
      - name: Run the plugin
        run: |
          tar -xzf ./*${{ matrix.platform }}.tar.gz
          ./kubectl-reprieve --version | grep -F "${GITHUB_REF_NAME#v}"
      - name: Run the programs in the image
        if: runner.os == 'Linux'
        run: |
          sudo apt-get update && sudo apt-get install --yes skopeo
          skopeo copy "oci-archive:reprieve-image.tar:${GITHUB_REF_NAME#v}" docker-archive:own.tar:reprieve:release
          docker load --input own.tar
          docker run --rm --network none reprieve:release --version | grep -F "${GITHUB_REF_NAME#v}"
          docker run --rm --network none --entrypoint /kubectl-reprieve reprieve:release --version
          docker run --rm --network none --entrypoint /restic reprieve:release version

  publish:
    needs: [test, run]
    runs-on: ubuntu-24.04
    permissions:
      contents: write
      # Keyless signing with cosign.
      id-token: write
    env:
      IMAGE_REPOSITORY: ${{ vars.IMAGE_REPOSITORY }}
    steps:
      - uses: actions/download-artifact@v5
        with:
          name: dist
          path: dist
      - uses: sigstore/cosign-installer@v4.0.0
      - name: Push and sign the image
        env:
          REGISTRY_USER: ${{ secrets.REGISTRY_USER }}
          REGISTRY_PASSWORD: ${{ secrets.REGISTRY_PASSWORD }}
        run: |
          registry="${IMAGE_REPOSITORY:?set the repository variable IMAGE_REPOSITORY}"
          docker login "${registry%%/*}" --username "$REGISTRY_USER" --password-stdin <<< "$REGISTRY_PASSWORD"
          mkdir layout && tar -xf dist/reprieve-image.tar -C layout
          skopeo copy --all --digestfile digest oci:layout "docker://$IMAGE_REPOSITORY:${GITHUB_REF_NAME#v}"
          cosign sign --yes "$IMAGE_REPOSITORY@$(cat digest)"
      - name: Sign the checksums and create a draft release
        env:
          GH_TOKEN: ${{ github.token }}
          GH_REPO: ${{ github.repository }}
        run: |
          (cd dist && sha256sum -- *) > SHA256SUMS
          cosign sign-blob --yes --bundle SHA256SUMS.sigstore.json SHA256SUMS
          gh release create "$GITHUB_REF_NAME" --draft --verify-tag --notes "See CHANGELOG.md." dist/* SHA256SUMS*
