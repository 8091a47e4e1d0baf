# Runs the simulator on seeds that no earlier run has used. Each seed draws its own combination of features, as in
# the suite `sim-combinations` of `cargo xtask full`.
name: nightly

on:
  schedule:
    - cron: "43 1 * * *"
  workflow_dispatch:

permissions:
  contents: read

env:
  # Far above the fixed seeds of the suites.
  FIRST_SEED: "1000000000"
  # Do not lower this without raising FIRST_SEED, or the next runs repeat earlier seeds.
  SEEDS_PER_RUN: "10000"

jobs:
  sim:
    runs-on: ubuntu-24.04
    timeout-minutes: 330
    steps:
      - uses: actions/checkout@v4
        with:
          persist-credentials: false
      - run: rustup toolchain install

      # A run that is repeated keeps its number, and therefore its seeds.
      - name: Select the seeds
        run: |
          first=$((FIRST_SEED + GITHUB_RUN_NUMBER * SEEDS_PER_RUN))
          echo "SEEDS=$first..$((first + SEEDS_PER_RUN))" >>"$GITHUB_ENV"

      - name: Run the seeds
        # Below the job's timeout, so that the next step runs even if a seed hangs.
        timeout-minutes: 315
        run: |
          set -o pipefail
          cargo xtask sim --nodes 3 --think-time-factor 50 --seeds "$SEEDS" | tee sim.log

      - name: List the failed seeds
        if: failure()
        run: |
          {
            echo "### Failures among the seeds $SEEDS of commit $GITHUB_SHA"
            echo "The command below a seed reproduces it on that commit. Add \`--minimize\` to shrink it."
            echo '```text'
            grep -E '^(seed [0-9]+: |  cargo xtask sim )' sim.log ||
              echo "No seed was reported: the build failed, or the simulator crashed or timed out."
            echo '```'
          } | tee -a "$GITHUB_STEP_SUMMARY"
