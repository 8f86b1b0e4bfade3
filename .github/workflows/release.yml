# Tests, builds and publishes a release for a tag such as v1.2.3. A manual run publishes nothing.
#
# Repository variables: IMAGE_REGISTRY (a host), IMAGE_NAME (such as team/trialog), REGISTRY_USER, and optionally DEBEMAIL.
# Secret: REGISTRY_PASSWORD. Without IMAGE_REGISTRY, the image is only attached to the release.
name: release

on:
  push:
    tags: ["v[0-9]*"]
  workflow_dispatch:

permissions:
  contents: read

defaults:
  run:
    shell: bash

jobs:
  test:
    uses: ./.github/workflows/full.yml

  build:
    strategy:
      matrix:
        include:
          - { arch: amd64, runner: ubuntu-24.04 }
          - { arch: arm64, runner: ubuntu-24.04-arm }
    runs-on: ${{ matrix.runner }}
    timeout-minutes: 60
    env:
      RUSTUP_TOOLCHAIN: "1.100"
    steps:
      - uses: actions/checkout@v7
        with:
          persist-credentials: false
      - name: Install the tools
        run: |
          rustup toolchain install "$RUSTUP_TOOLCHAIN" --profile minimal
          sudo apt-get update
          sudo apt-get install -y buildah podman bash-static busybox-static
      - run: bin/deploy/release
        env:
          DEBEMAIL: ${{ vars.DEBEMAIL }}
      - name: Check that the tag is the binary's version
        if: github.event_name == 'push'
        run: test "$(target/release/trialog --version)" = "trialog ${GITHUB_REF_NAME#v}"
      - name: Run the package under systemd
        timeout-minutes: 5
        run: |
          sudo dpkg -i target/dist/trialog_*.deb
          sudo runuser -u trialog -- trialog format --standalone -c /etc/trialog/server.properties
          sudo systemctl enable --now trialog
          trialog health
          echo hello | trialog produce smoke
          test "$(trialog consume smoke -e)" = hello
          sudo dpkg --purge trialog
      - name: Run the image
        timeout-minutes: 5
        run: |
          podman load -i target/dist/*.docker.tar
          podman run -d --name smoke "trialog:$(target/release/trialog --version | cut -d ' ' -f 2)" dev
          until podman healthcheck run smoke; do sleep 1; done
          podman exec smoke trialog status
          podman stop smoke
      - name: Run the Kafka image
        timeout-minutes: 5
        run: |
          podman load -i target/dist/*.kafka.tar
          podman run -d --name kafka "trialog-kafka:$(target/release/trialog --version | cut -d ' ' -f 2)"
          podman exec kafka kafka-topics --bootstrap-server localhost:9092 --create --topic smoke
          podman stop kafka
      - uses: actions/setup-python@v6
        with:
          python-version-file: .python-version
      - name: Run the wheel
        timeout-minutes: 5
        run: |
          python3 -m venv "$RUNNER_TEMP/venv"
          "$RUNNER_TEMP/venv/bin/pip" install target/dist/*.whl
          "$RUNNER_TEMP/venv/bin/python" -c 'import trialog; trialog.Cluster(3).create_topic("smoke")'
      - uses: actions/setup-go@v7
        with:
          go-version: "1.27"
          cache: false
      - name: Run the images under the runner's Docker
        timeout-minutes: 20
        run: tests/chore deployments testcontainers compose dev memory
      - uses: actions/upload-artifact@v7
        with:
          name: ${{ matrix.arch }}
          path: target/dist/
          if-no-files-found: error

  # The published arm64 files are the native ones, because only those include the Kafka image.
  cross:
    needs: build
    runs-on: ubuntu-24.04
    timeout-minutes: 60
    env:
      RUSTUP_TOOLCHAIN: "1.100"
    steps:
      - uses: actions/checkout@v7
        with:
          persist-credentials: false
      - name: Install the tools
        run: |
          rustup toolchain install "$RUSTUP_TOOLCHAIN" --profile minimal --target aarch64-unknown-linux-gnu
          sudo apt-get update
          sudo apt-get install -y gcc-aarch64-linux-gnu libc6-dev-arm64-cross qemu-user
      - run: bin/deploy/release --arch arm64 tarball
      - uses: actions/download-artifact@v8
        with:
          name: amd64
          path: target/amd64
      - name: Compare simulations between the architectures
        run: |
          tar -xf target/amd64/*.tar.gz -C target/amd64 --strip-components 1
          bin/deploy/compare-seeds target/amd64/trialog qemu-aarch64 target/aarch64-unknown-linux-gnu/release/trialog

  install:
    runs-on: ubuntu-24.04
    timeout-minutes: 60
    env:
      RUSTUP_TOOLCHAIN: "1.100"
    steps:
      - uses: actions/checkout@v7
        with:
          persist-credentials: false
      - run: rustup toolchain install "$RUSTUP_TOOLCHAIN" --profile minimal
      - name: Install with the README's command
        run: |
          grep '^cargo install' README.md | bash -e
          trialog sim run --seed 1 --strict

  publish:
    if: github.event_name == 'push'
    needs: [test, build, cross, install]
    runs-on: ubuntu-24.04
    timeout-minutes: 30
    permissions:
      contents: write
    steps:
      - uses: actions/download-artifact@v8
        with:
          pattern: "{amd64,arm64}"
          path: dist
          merge-multiple: true
      - name: Verify the checksums
        working-directory: dist
        run: sha256sum --check SHA256SUMS-*
      - name: Push one image for both architectures
        if: vars.IMAGE_REGISTRY != ''
        env:
          REGISTRY: ${{ vars.IMAGE_REGISTRY }}
          NAME: ${{ vars.IMAGE_NAME || github.repository }}
          REGISTRY_USER: ${{ vars.REGISTRY_USER || github.actor }}
          REGISTRY_PASSWORD: ${{ secrets.REGISTRY_PASSWORD }}
        run: |
          buildah login --username "$REGISTRY_USER" --password-stdin "$REGISTRY" <<<"$REGISTRY_PASSWORD"
          buildah manifest create release
          for archive in dist/*.docker.tar; do
            buildah manifest add release "docker-archive:$archive"
          done
          # Docker's format keeps the health check.
          buildah manifest push --all --format v2s2 release "docker://$REGISTRY/${NAME,,}:${GITHUB_REF_NAME#v}"
      - name: Create the release
        env:
          GH_TOKEN: ${{ github.token }}
          GH_REPO: ${{ github.repository }}
        run: gh release create "$GITHUB_REF_NAME" dist/* --verify-tag --title "Trialog ${GITHUB_REF_NAME#v}" --generate-notes
