"""Helpers that assign one parameter set of a test to a test tier."""

import pytest


def compat_tier(*values, id=None):
    """Returns a parameter set that `cargo xtask compat` runs."""
    return pytest.param(*values, marks=pytest.mark.compat, id=id)


def full_tier(*values, id=None):
    """Returns a parameter set that `cargo xtask full` runs."""
    return pytest.param(*values, marks=pytest.mark.full, id=id)


def both_tiers(*values, id=None):
    """Returns a parameter set that both tiers run."""
    return pytest.param(*values, marks=[pytest.mark.compat, pytest.mark.full], id=id)
