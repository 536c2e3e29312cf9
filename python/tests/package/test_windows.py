"""Test the code for Windows on Linux, by changing sys.platform. .ci/wine/python tests it with a Windows Python."""

import subprocess
import sys
from pathlib import Path

import pytest

import shardfeed

NAMES_WSL = "requires Linux, macOS or WSL"

# This program hides what Windows lacks. It first imports the libraries whose Linux builds need those features.
WITHOUT_UNIX = """
import mmap, os, select, signal, socket, sys, torch, zoneinfo
sys.platform = "win32"
sys.modules.update(fcntl=None, resource=None)
for module, names in {
    os: "fork register_at_fork sysconf sched_getaffinity pread pwrite getuid geteuid killpg O_NONBLOCK",
    signal: "SIGKILL SIGALRM SIGCHLD SIGHUP SIGQUIT SIGBUS SIGUSR1 SIGUSR2 SIGURG SIGRTMIN pthread_sigmask setitimer",
    socket: "AF_UNIX SCM_RIGHTS CMSG_SPACE MSG_DONTWAIT MSG_NOSIGNAL MSG_CMSG_CLOEXEC",
    select: "poll POLLIN POLLOUT",
    mmap: "MAP_PRIVATE MAP_SHARED PROT_READ",
}.items():
    for name in names.split():
        vars(module).pop(name, None)

import shardfeed
first, resumed = (shardfeed.DataLoader(shardfeed.shared(list(range(6))), 2) for _ in range(2))
batches = iter(first)
next(batches)
resumed.load_state_dict(first.state_dict())
print([batch.tolist() for batch in resumed])
"""


def test_dataloader_resumes_without_unix_modules() -> None:
    pytest.importorskip("torch")
    assert subprocess.check_output([sys.executable, "-c", WITHOUT_UNIX], text=True) == "[[2, 3], [4, 5]]\n"


def test_uses_of_reader_process_recommend_wsl(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    data = tmp_path / "rows.csv"
    data.write_text("n\n1\n2\n")
    shardfeed.write(tmp_path / "first", data)  # triggers the lazy imports before sys.platform is patched
    monkeypatch.setenv("SHARDFEED_COMMAND", shardfeed._command.path())
    monkeypatch.setattr(sys, "platform", "win32")
    for use in (
        lambda: shardfeed.Loader(range(4), 2),
        lambda: shardfeed.Dataset(data),
        lambda: shardfeed.Stream(data),
        lambda: shardfeed.concat([data, data]),
        lambda: shardfeed.write(tmp_path / "out", data),
        lambda: shardfeed.write(tmp_path / "out", [{"n": 1}], transform=dict),
    ):
        with pytest.raises(NotImplementedError, match=NAMES_WSL):
            use()
    assert not (tmp_path / "out").exists()


@pytest.mark.parametrize(
    "option", [{"num_workers": "auto"}, {"restart_workers": True}, {"executor": "tcp://127.0.0.1:0"}], ids=str
)
def test_unavailable_dataloader_option_recommends_wsl(option: dict, monkeypatch: pytest.MonkeyPatch) -> None:
    pytest.importorskip("torch")
    loader_class = shardfeed.DataLoader
    monkeypatch.setattr(sys, "platform", "win32")
    with pytest.raises(ValueError, match=NAMES_WSL):
        loader_class(range(4), **{"num_workers": 1, **option})


@pytest.mark.parametrize("is_own_command", [False, True])
def test_command_waits_for_executable_and_returns_its_status(tmp_path: Path, is_own_command: bool) -> None:
    """The script runs bin/shardfeed.exe as a child, even if SHARDFEED_COMMAND names pip's shardfeed.exe."""
    executable = tmp_path / "bin" / "shardfeed.exe"
    executable.parent.mkdir()
    executable.write_text(f'#!/bin/sh\necho "shardfeed v{shardfeed.__version__} $PPID $1"\nexit 3\n')
    executable.chmod(0o755)
    program = (
        "import os, sys\n"
        "from shardfeed import _command\n"
        f"os.environ['SHARDFEED_COMMAND'] = {'Scripts/shardfeed.exe' if is_own_command else ''!r}\n"
        f"_command.__file__ = {str(tmp_path / '_command.py')!r}\n"
        "sys.platform, sys.argv = 'win32', ['Scripts/shardfeed', 'two words']\n"
        "_command.main()\n"
    )
    with subprocess.Popen([sys.executable, "-c", program], stdout=subprocess.PIPE, text=True) as script:
        printed, _ = script.communicate()
    assert (printed, script.returncode) == (f"shardfeed v{shardfeed.__version__} {script.pid} two words\n", 3)
