"""Tests for support/isolation.py, which makes the tests independent of the caller's environment."""

import json
import os
import subprocess
import sys
from pathlib import Path

import isolation


def environment_of_child(**variables):
    """Import the plugin in a new interpreter with additional variables, and return the variables that result."""
    program = "import isolation, json, os; print(json.dumps(dict(os.environ)))"
    variables = dict(os.environ, PYTHONPATH=str(Path(isolation.__file__).parent), **variables)
    return json.loads(subprocess.check_output([sys.executable, "-c", program], env=variables))


def test_plugin_is_loaded(pytestconfig):
    assert pytestconfig.pluginmanager.has_plugin("isolation")


def test_callers_variables_are_removed_or_replaced():
    removed = {"RANK": "1", "SLURM_STEP_ID": "0", "GIT_INDEX_FILE": "index", "SHARDFEED_SEEDS": "pytorch"}
    kept = {"SHARDFEED_TEST_WRITES": "0:1", "SHARDFEED_COMMAND": "shardfeed", "RANKING": "1", "HF_HOME": "models"}
    got = environment_of_child(**removed, **kept, GOFLAGS="-race -trimpath", SHARDFEED_TEST_ISOLATED="")
    assert not removed.keys() & got.keys()
    assert {name: got.get(name) for name in kept} == kept
    assert got["GOFLAGS"] == "-buildvcs=false -trimpath"


def test_subprocess_keeps_its_variables():
    assert environment_of_child(RANK="1")["RANK"] == "1"
