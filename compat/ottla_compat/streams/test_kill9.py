"""Runs `scenario` with the parameters of each tier."""

import pytest

from ottla_compat.streams import scenario
from ottla_compat.tiers import compat_tier, full_tier


@pytest.mark.parametrize(
    "arguments",
    [
        compat_tier("--protocol streams --kills 3 --lines 20000", id="quick"),
        full_tier("", id="words-classic"),
        full_tier("--protocol streams", id="words-streams"),
        full_tier("--program join", id="join-classic"),
        full_tier("--program join --protocol streams", id="join-streams"),
    ],
)
def test_exactly_once_despite_kills(arguments, scenario_arguments, checks):
    scenario.run(scenario.parse_options([*arguments.split(), *scenario_arguments]), checks)
