# Publishes a tagged version (HACKING.md, "Releasing"). The steps are in `.ci/release`.
#
# Only the last two jobs have write permissions. They start after all others have passed, compile nothing, and
# use only GitHub's own actions.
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
    needs: verify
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
      - run: cargo xtask site --source-url "$GITHUB_SERVER_URL/$GITHUB_REPOSITORY/blob/$GITHUB_REF_NAME"
      - uses: actions/upload-pages-artifact@v3
        with:
          path: target/site

  publish:
    needs: [test, archive, image, chart, site]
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
