"""Non-fatal assertions for sequential scenarios, which continue after a failed check."""


class Checks:
    """The results of one scenario. Each check counts as one case."""

    def __init__(self):
        self.passed, self.failures = 0, []

    def expect(self, description, result, detail=""):
        """Records a check that fails if `result` is `None` or `False`. Returns `True` if it passed.

        A float `result` is the number of seconds that the condition took to become true (see `cluster.wait`).
        """
        if result is None or result is False:
            self.fail(f"{description}: {detail}" if detail != "" else description)
            return False
        self.passed += 1
        elapsed = f" ({result:.2f} s)" if isinstance(result, float) else ""
        print(f"ok    {description}{elapsed}", flush=True)
        return True

    def expect_no_problem(self, description, problem):
        """Records a check that fails if `problem` is not empty."""
        return self.expect(description, not problem, problem)

    def fail(self, message):
        self.failures.append(message)
        print(f"FAIL  {message}", flush=True)

    def summary(self):
        """Returns the line from which `cargo xtask` reads the number of cases."""
        return f"{self.passed} passed, {len(self.failures)} failed"


def run_standalone(scenario, options):
    """Runs `scenario(options, checks)` without pytest. Returns the exit code."""
    checks = Checks()
    scenario(options, checks)
    print(checks.summary())
    return 1 if checks.failures else 0
