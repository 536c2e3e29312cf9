"""The Python package rejects an incompatible `shardfeed` executable."""

import multiprocessing
import os
import re
import struct
import subprocess
import sys
from concurrent.futures import ThreadPoolExecutor
from pathlib import Path

import pytest

import shardfeed
from shardfeed import _command

VERSION = shardfeed.__version__


def write_executable(path, content):
    path.write_bytes(content)
    path.chmod(0o755)
    return path


def write_shell_script(path, line):
    return write_executable(path, f"#!/bin/sh\n{line}\n".encode())


def assert_executable_rejected(monkeypatch, path, use=_command.path):
    """Assert that `use()` raises OSError when SHARDFEED_COMMAND is `path`, and return the message."""
    monkeypatch.setenv("SHARDFEED_COMMAND", str(path))
    with pytest.raises(OSError) as error:
        use()
    message = str(error.value)
    assert f"shardfeed v{VERSION}" in message and str(path) in message and "Unset SHARDFEED_COMMAND" in message
    return message


def test_executable_version_matches_package_version(command):
    assert subprocess.check_output([command, "--version"], text=True).startswith(f"shardfeed v{VERSION} (")


def test_successful_version_check_is_cached(command, tmp_path, monkeypatch):
    (tmp_path / "link").symlink_to(command)
    monkeypatch.setenv("SHARDFEED_COMMAND", str(tmp_path / "link"))
    assert _command.path() == str(tmp_path / "link")
    monkeypatch.delattr(subprocess, "Popen")
    assert _command.path() == str(tmp_path / "link")


def test_fork_is_not_blocked_by_running_version_check(tmp_path, monkeypatch):
    gate = tmp_path / "gate"
    os.mkfifo(gate)
    slow = write_shell_script(tmp_path / "slow", f'read line < "{gate}"; echo shardfeed v{VERSION}')
    monkeypatch.setenv("SHARDFEED_COMMAND", str(slow))
    fork = multiprocessing.get_context("fork").Process(target=os._exit, args=[0])
    with ThreadPoolExecutor(2) as threads:
        checking = threads.submit(_command.path)
        with open(gate, "wb", buffering=0) as to_script:  # opens once the script is running
            try:
                threads.submit(fork.start).result(timeout=20)
                assert not checking.done()
            finally:
                to_script.write(b"answer\n")
        assert checking.result() == str(slow)
    fork.join()


USES = {
    "Loader": lambda path, out: next(iter(shardfeed.Loader(path, 2, as_="numpy"))),
    "Dataset": lambda path, out: shardfeed.Dataset(path)[0],
    "Stream": lambda path, out: next(iter(shardfeed.Loader(shardfeed.Stream(path), 2, as_="numpy"))),
    "write": lambda path, out: shardfeed.write(out, [{"a": 1}]),
}


@pytest.mark.parametrize("use", USES)
def test_every_entry_point_rejects_older_executable(use, table, tmp_path, monkeypatch):
    path = table(10)
    old = write_shell_script(tmp_path / "old", "echo 'shardfeed v0.1.0 (go1.26.0 linux/amd64)'")
    assert "a different version, v0.1.0" in assert_executable_rejected(
        monkeypatch, old, lambda: USES[use](path, tmp_path / "out")
    )
    assert not (tmp_path / "out").exists()


def test_incompatible_builds_are_rejected(command, tmp_path, monkeypatch):
    content = Path(command).read_bytes()
    copy = write_executable(tmp_path / "copy", content)
    monkeypatch.setenv("SHARDFEED_COMMAND", str(copy))
    assert _command.path() == str(copy)

    newer = re.sub(r"\d", "9", VERSION)
    write_executable(copy, content.replace(f"v{VERSION}".encode(), f"v{newer}".encode()))
    assert f"a different version, v{newer}" in assert_executable_rejected(monkeypatch, copy)

    vax = write_executable(
        tmp_path / "vax", content[:18] + struct.pack("<H", 75) + content[20:]
    )  # an architecture that no emulator is registered for
    assert "built for a different platform" in assert_executable_rejected(monkeypatch, vax)

    assert_executable_rejected(monkeypatch, write_executable(tmp_path / "short", content[:30]))
    write_executable(copy, content).chmod(0o644)
    assert "Permission denied" in assert_executable_rejected(monkeypatch, copy)


def test_files_that_are_not_shardfeed_are_rejected(tmp_path, monkeypatch):
    for path in "/bin/true", sys.executable, write_shell_script(tmp_path / "fails", "exit 3"):
        assert "is not shardfeed" in assert_executable_rejected(monkeypatch, path)
    assert "failed to start" in assert_executable_rejected(monkeypatch, tmp_path)
    assert "corrupt or was built for a different platform" in assert_executable_rejected(
        monkeypatch, write_executable(tmp_path / "empty", b"")
    )


def test_wrapper_script_is_accepted_as_executable(command, table, tmp_path, monkeypatch):
    path = table(10)
    monkeypatch.setenv("SHARDFEED_COMMAND", str(write_shell_script(tmp_path / "wrapper", f'exec "{command}" "$@"')))
    assert len(shardfeed.Dataset(path)) == 10


def test_console_script_reports_incompatible_executable():
    main = [sys.executable, "-c", "from shardfeed._command import main; main()"]
    done = subprocess.run(main, env={**os.environ, "SHARDFEED_COMMAND": "/bin/true"}, capture_output=True, text=True)
    assert done.returncode == 1 and done.stderr.startswith(f"shardfeed: The shardfeed v{VERSION} Python package")
