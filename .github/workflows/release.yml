# Publishes a tagged version (HACKING.md, "Releasing"). The steps are in `.ci/release`.
#
# Only the jobs whose names start with `publish` have write permissions. They start after all others have passed,
# compile nothing, and use only the actions of GitHub and, for PyPI, of the Python Packaging Authority.
name: release

on:
  push:
    tags: ["v[0-9]*"]

permissions:
  contents: read

concurrency:
  group: release

jobs:
  verify:
    runs-on: ubuntu-24.04
    timeout-minutes: 5
    steps:
      - uses: actions/checkout@v4
        with:
          persist-credentials: false
      - run: .ci/release verify "$GITHUB_REF_NAME"

  test:
    needs: verify
    uses: ./.github/workflows/test.yml

  archive:
    needs: verify
    strategy:
      matrix:
        runner: [ubuntu-24.04, ubuntu-24.04-arm]
    runs-on: ${{ matrix.runner }}
    timeout-minutes: 90
    # The binary must run with the glibc of Debian 12, which is older than the runner's.
    container: rust:1-bookworm
    steps:
      - uses: actions/checkout@v4
        with:
          persist-credentials: false
      - run: rustup toolchain install
      # The wheel is built in a virtual environment.
      - run: apt-get update -qq && apt-get install -y -qq --no-install-recommends python3-venv
      - run: .ci/release archive
      - uses: actions/upload-artifact@v4
        with:
          name: release-archive-${{ matrix.runner }}
          path: target/publish
          if-no-files-found: error

  image:
    needs: archive
    strategy:
      matrix:
        runner: [ubuntu-24.04, ubuntu-24.04-arm]
    runs-on: ${{ matrix.runner }}
    timeout-minutes: 20
    steps:
      - uses: actions/checkout@v4
        with:
          persist-credentials: false
      - uses: actions/download-artifact@v4
        with:
          name: release-archive-${{ matrix.runner }}
          path: target/publish
      - run: .ci/release image
      - uses: actions/upload-artifact@v4
        with:
          name: release-image-${{ matrix.runner }}
          path: target/publish/image-*.tar
          if-no-files-found: error

  packages:
    needs: archive
    strategy:
      matrix:
        runner: [ubuntu-24.04, ubuntu-24.04-arm]
    runs-on: ${{ matrix.runner }}
    timeout-minutes: 10
    steps:
      - uses: actions/checkout@v4
        with:
          persist-credentials: false
      - uses: actions/setup-node@v4
        with:
          node-version: 24
      - uses: actions/download-artifact@v4
        with:
          pattern: release-archive-*
          merge-multiple: true
          path: target/publish
      - run: .ci/release packages
      # Both runners have made and tried the same packages, so one of them uploads them.
      - if: matrix.runner == 'ubuntu-24.04'
        uses: actions/upload-artifact@v4
        with:
          name: packages
          path: |
            target/publish/pypi
            target/publish/npm
          if-no-files-found: error

  chart:
    needs: verify
    runs-on: ubuntu-24.04
    timeout-minutes: 5
    steps:
      - uses: actions/checkout@v4
        with:
          persist-credentials: false
      - run: .ci/release chart
      - uses: actions/upload-artifact@v4
        with:
          name: release-chart
          path: target/publish
          if-no-files-found: error

  site:
    needs: archive
    runs-on: ubuntu-24.04
    timeout-minutes: 20
    steps:
      - uses: actions/checkout@v4
        with:
          persist-credentials: false
      - uses: mamba-org/setup-micromamba@v2
        with:
          init-shell: none
          generate-run-shell: false
      - run: rustup toolchain install
      - uses: actions/download-artifact@v4
        with:
          name: release-archive-ubuntu-24.04
          path: target/publish
      - run: tar -xzf target/publish/ottla-*-linux.tar.gz -C target/publish --strip-components=1
      - run: >-
          cargo xtask site --binary target/publish/bin/ottla
          --source-url "$GITHUB_SERVER_URL/$GITHUB_REPOSITORY/blob/$GITHUB_REF_NAME"
      - uses: actions/upload-pages-artifact@v3
        with:
          path: target/site

  publish:
    needs: [test, archive, image, packages, chart, site]
    runs-on: ubuntu-24.04
    timeout-minutes: 20
    permissions:
      contents: write
      packages: write
    outputs:
      is-latest: ${{ steps.version.outputs.is-latest }}
    steps:
      - uses: actions/checkout@v4
        with:
          persist-credentials: false
          # The tags show whether a higher version exists.
          fetch-depth: 0
      - id: version
        run: echo "is-latest=$(.ci/release is-latest)" >>"$GITHUB_OUTPUT"
      - uses: actions/download-artifact@v4
        with:
          pattern: release-*
          merge-multiple: true
          path: target/publish
      - run: .ci/release publish
        env:
          GH_TOKEN: ${{ github.token }}

  # PyPI and npm trust this workflow's identity, and need no secret (packages/README.md).
  publish-pypi:
    needs: publish
    runs-on: ubuntu-24.04
    timeout-minutes: 10
    permissions:
      id-token: write
    environment: pypi
    steps:
      - uses: actions/download-artifact@v4
        with:
          name: packages
          path: target/publish
      - uses: pypa/gh-action-pypi-publish@release/v1
        with:
          packages-dir: target/publish/pypi
          # The job can then be repeated after it has uploaded only one of the wheels.
          skip-existing: true

  publish-npm:
    needs: publish
    runs-on: ubuntu-24.04
    timeout-minutes: 10
    permissions:
      contents: read
      id-token: write
    environment: npm
    steps:
      - uses: actions/checkout@v4
        with:
          persist-credentials: false
          # The tags show whether a higher version exists.
          fetch-depth: 0
      # Trusted publishing needs npm 11.5.1 or newer, which comes with Node.js 24.
      - uses: actions/setup-node@v4
        with:
          node-version: 24
          registry-url: https://registry.npmjs.org
      - uses: actions/download-artifact@v4
        with:
          name: packages
          path: target/publish
      - run: .ci/release publish-npm

  publish-site:
    needs: publish
    # Neither a prerelease nor a fix of an older series replaces the site.
    if: needs.publish.outputs.is-latest == 'true'
    runs-on: ubuntu-24.04
    timeout-minutes: 20
    permissions:
      pages: write
      id-token: write
    environment:
      name: github-pages
      url: ${{ steps.deployment.outputs.page_url }}
    steps:
      - id: deployment
        uses: actions/deploy-pages@v4
