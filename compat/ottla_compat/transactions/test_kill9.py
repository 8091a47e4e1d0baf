"""Runs `scenario` with the parameters of each tier."""

import pytest

from ottla_compat.tiers import compat_tier, full_tier
from ottla_compat.transactions import scenario


@pytest.mark.parametrize(
    "arguments", [compat_tier("--kills 5 --records 20000", id="quick"), full_tier("", id="full")]
)
def test_exactly_once_despite_kills(arguments, scenario_arguments, checks):
    scenario.run(scenario.parse_options([*arguments.split(), *scenario_arguments]), checks)
