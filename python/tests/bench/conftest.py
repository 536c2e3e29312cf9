"""Fixtures for the tests of the benchmarks."""

import pytest


@pytest.fixture(autouse=True)
def command_variable(command, monkeypatch):
    """Tell the recipes where the Go program is, as `shardfeed bench` does. It may not be in PATH."""
    monkeypatch.setenv("SHARDFEED_COMMAND", command)
