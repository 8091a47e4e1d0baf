"""Runs `scenario` with the parameters of each tier."""

import pytest

from ottla_compat.kill9 import scenario
from ottla_compat.tiers import compat_tier, full_tier


@pytest.mark.parametrize(
    "arguments", [compat_tier("--cycles 20 --dump", id="quick"), full_tier("--cycles 500 --dump", id="full")]
)
def test_acknowledged_records_survive_kills(arguments, scenario_arguments, checks):
    scenario.run(scenario.parse_options([*arguments.split(), *scenario_arguments]), checks)
