"""Run the programs in frameworks/programs/."""

import importlib.util
import json
import os
import re
import select
import signal
import subprocess
import sys
from contextlib import suppress
from functools import partial
from pathlib import Path

import pytest

PROGRAMS = Path(__file__).parents[1] / "frameworks" / "programs"
RUNNER = PROGRAMS / "run.py"
LOOPBACK = Path(__file__).parent / "loopback"
TIMEOUT = 300


def on_loopback(variables):
    """Return environment variables that make torchrun and its ranks listen only on the loopback interface."""
    path = filter(None, [str(LOOPBACK), variables.get("PYTHONPATH")])
    return {"PYTHONPATH": os.pathsep.join(path), "GLOO_SOCKET_IFNAME": "lo", "PET_LOCAL_ADDR": "127.0.0.1"}


def environment(variables=None):
    """Return the environment for a test program.

    It extends `variables`, which defaults to this process's environment with the Hugging Face Hub set to offline.
    """
    variables = variables or dict(os.environ, HF_HUB_OFFLINE="1")
    path = [str(PROGRAMS.parents[3] / "examples" / "python"), variables.get("PYTHONPATH", "")]
    variables = dict(variables, PYTHONPATH=os.pathsep.join(path), OMP_NUM_THREADS="1", CUDA_VISIBLE_DEVICES="")
    return dict(variables, JAX_PLATFORMS="cpu", **on_loopback(variables))


def scenarios_of(program):
    """Return the names of the functions that a program marks with @scenario."""
    source = (PROGRAMS / program).read_text(encoding="utf-8")
    names = re.findall(r"^@scenario\ndef (\w+)", source, re.MULTILINE)
    assert 0 < len(names) == source.count("@scenario"), f"{program} needs @scenario directly above top-level functions"
    return names


def failed_scenarios(folder):
    """Return a dict that maps the name of each failed scenario in `folder` to its traceback."""
    return {path.stem: path.read_text(encoding="utf-8") for path in sorted(folder.glob("*.failed"))}


class Launcher:
    """Runs test programs by forking a server process that has already imported the frameworks.

    The server is frameworks/programs/server.py.
    """

    def __init__(self):
        self._server = None
        self._runs = {}  # the folder and the error of each run that check_scenario has started

    def __call__(self, folder, program, *libraries, fresh=False, variables=None, options=(), ranks=2):
        """Run `program` in `folder`, assert that every rank passed, and return the output.

        If `fresh` is true, start a new interpreter with the command-line `options` instead of forking.
        """
        for name in libraries:
            if importlib.util.find_spec(name) is None:
                pytest.importorskip(name)
        start = partial(self._start_interpreter, options) if fresh else self._fork_from_server
        variables = dict(environment(variables), SHARDFEED_TEST_PROGRAM=str(PROGRAMS / program))
        pid, wait = start(str(RUNNER), folder, variables)
        try:
            status = wait()
        except BaseException:
            self.close()  # otherwise, the next program would receive this program's exit status
            raise
        finally:
            with suppress(ProcessLookupError):
                os.killpg(pid, signal.SIGKILL)  # kill any ranks that are still waiting for a failed rank
            printed = (folder / "log").read_text(encoding="utf-8")
            print(printed)
        assert status == 0, f"{program} failed; its traceback is in the captured output"
        for rank in range(ranks):
            assert f"rank {rank} passed" in printed
        assert not failed_scenarios(folder)
        return printed

    def check_scenario(self, folder, name, program, *libraries, group=None, **options):
        """Fail the test unless the scenario `name` passed. The program runs only once per `group` of scenarios."""
        if (program, group) not in self._runs:
            try:
                self(folder, program, *libraries, **options)
            except AssertionError as error:
                self._runs[program, group] = folder, error
            else:
                self._runs[program, group] = folder, None
        folder, error = self._runs[program, group]
        failures = failed_scenarios(folder)
        if name in failures:
            pytest.fail(failures[name], pytrace=False)
        if error and not failures:
            pytest.fail(f"{program} failed outside its scenarios; see {folder / 'log'}\n{error}", pytrace=False)
        passed = list(folder.glob(f"{name}.passed.*"))  # one file per rank, which contains the world size
        if not passed or len(passed) < int(passed[0].read_text()):
            pytest.fail(f"{program} did not finish {name} on every rank. Failed: {list(failures)}", pytrace=False)

    def _start_interpreter(self, options, program, folder, variables):
        command = [sys.executable, *options, program]
        with (folder / "log").open("w") as log:
            process = subprocess.Popen(
                command, cwd=folder, env=variables, stdout=log, stderr=log, start_new_session=True
            )
        return process.pid, lambda: process.wait(TIMEOUT)

    def _fork_from_server(self, program, folder, variables):
        if self._server is None:
            command = [sys.executable, PROGRAMS / "server.py"]
            self._server = subprocess.Popen(
                command, env=environment(), stdin=subprocess.PIPE, stdout=subprocess.PIPE, bufsize=0
            )
        self._server.stdin.write(json.dumps([program, str(folder), variables]).encode() + b"\n")
        return self._read_server_reply(), self._read_server_reply

    def _read_server_reply(self):
        assert select.select([self._server.stdout], [], [], TIMEOUT)[0], f"no answer within {TIMEOUT} s"
        return int(self._server.stdout.readline())

    def close(self):
        if self._server is not None:
            self._server.kill()
            self._server.communicate()
            self._server = None
