"""Tests for the portable mode that macOS uses, in which processes are spawned rather than forked.

On Linux, SHARDFEED_PORTABLE=1 enables this mode.
"""

import errno
import json
import os
import random
import re
import resource
import select
import shutil
import signal
import socket
import subprocess
import sys
import threading
from contextlib import suppress
from pathlib import Path

import numpy
import pytest
from process_handles import pidfd_open

import shardfeed
from shardfeed._base import frames
from shardfeed._feed.launch import max_message_values
from stream_data import load, write_files

SUPPORT = Path(__file__).parents[1] / "support"
PROGRAMS = [sys.executable, str(Path(__file__).with_name("portable_programs.py"))]


@pytest.fixture(scope="module")
def folder(tmp_path_factory):
    """Return the path of a directory of gzipped JSON Lines files."""
    path = tmp_path_factory.mktemp("files")
    write_files(path)
    return str(path)


def make_environment(tmp_path, portable="1"):
    for name in "temporary", "cache":
        (tmp_path / portable / name).mkdir(parents=True)
    return dict(
        os.environ,
        SHARDFEED_PORTABLE=portable,
        TMPDIR=str(tmp_path / portable / "temporary"),
        SHARDFEED_CACHE=str(tmp_path / portable / "cache"),
        PYTHONPATH=os.pathsep.join(filter(None, [str(SUPPORT), os.environ.get("PYTHONPATH")])),
    )


def run(environment, *arguments):
    """Run a program from portable_programs.py, and return its parsed JSON output."""
    done = subprocess.run([*PROGRAMS, *arguments], env=environment, capture_output=True, text=True, timeout=300)
    assert done.returncode == 0 and "Traceback" not in done.stderr, done.stderr
    return json.loads(done.stdout)


def test_portable_mode_yields_same_batches_as_linux_mode(folder, tmp_path):
    portable = make_environment(tmp_path)
    got, want = run(portable, "everything", folder), run(make_environment(tmp_path, "0"), "everything", folder)
    assert got.pop("how") == "spawn"
    del want["how"]
    assert got == want
    expected_lengths = {"packed": 20, "resumed": 10, "files": 60, "own": 5, "written": 300}
    assert {name: len(got[name]) for name in expected_lengths} == expected_lengths
    assert os.listdir(portable["TMPDIR"]) == []


def test_native_image_decoding_works_in_spawned_worker(tmp_path):
    pytest.importorskip("torchvision")
    from PIL import Image

    (tmp_path / "photos" / "cat").mkdir(parents=True)
    for number in range(12):
        pixels = numpy.random.default_rng(number).integers(0, 256, (90, 120, 3), "uint8")
        Image.fromarray(pixels).save(tmp_path / "photos" / "cat" / f"{number}.jpg")
    assert run(make_environment(tmp_path), "photos", tmp_path / "photos") == {
        "equal": True,
        "native": 12,
        "how": "spawn",
    }


@pytest.mark.parametrize("how", ["loop", "worker", "lambda"])
def test_column_detection_does_not_affect_stateful_transform(folder, tmp_path, how):
    pytest.importorskip("cloudpickle")
    got = run(make_environment(tmp_path), "remembered", folder, how)
    assert sorted(got["firsts"]) == list(range(31, 53))  # the first window
    assert "is stateful" in got["warnings"] and "twice on the first rows" not in got["warnings"]


def test_unpicklable_stateful_transform_warns(folder, tmp_path):
    assert "called twice on the first rows" in run(make_environment(tmp_path), "remembered", folder, "lock")["warnings"]


def test_script_without_main_guard_runs_once_with_all_rows(folder, tmp_path):
    pytest.importorskip("cloudpickle")
    (tmp_path / "script.py").write_text(
        "import sys, shardfeed\n"
        "open(sys.argv[2], 'a').write('once')\n"
        "seen = set()\n"
        "def unseen(row):\n"
        "    return None if row['id'] in seen else seen.add(row['id']) or {'input_ids': [row['id']] * 4}\n"
        "data = shardfeed.Stream(sys.argv[1], unseen, window=22).pack(4)\n"
        "batch = next(iter(shardfeed.Loader(data, 22, shuffle=False, num_workers=0, as_='numpy')))\n"
        "print(sorted(batch['input_ids'][:, 0].tolist()))\n"
    )
    command = [sys.executable, tmp_path / "script.py", f"{folder}/part-1.jsonl.gz", tmp_path / "runs"]
    assert json.loads(subprocess.check_output(command, env=make_environment(tmp_path))) == list(range(31, 53))
    assert (tmp_path / "runs").read_text() == "once"


def run_script(tmp_path, text, *arguments):
    (tmp_path / "script.py").write_text(text)
    command = [sys.executable, "script.py", *arguments]
    return subprocess.run(command, cwd=tmp_path, env=make_environment(tmp_path), capture_output=True, text=True)


def test_missing_main_guard_gives_pythons_error(tmp_path):
    done = run_script(tmp_path, "import shardfeed\nlist(shardfeed.Loader(range(8), 2, num_workers=1, as_='numpy'))\n")
    assert done.returncode and "finished its bootstrapping phase" in done.stderr


def test_main_guard_may_be_in_a_function(tmp_path):
    text = (
        "import shardfeed\n"
        "def is_main():\n"
        "    return __name__ == '__main__'\n"
        "if is_main():\n"
        "    print(len(list(shardfeed.Loader(range(8), 2, num_workers=1, as_='numpy'))))\n"
    )
    assert run_script(tmp_path, text).stdout == "4\n"


OFFSET_FROM_MAIN_BLOCK = """
import multiprocessing, shardfeed
offset = 0
def shift(row):
    return {"n": row["n"] + offset}
if __name__ == "__main__":
    multiprocessing.set_start_method("spawn")
    offset = 100
    shardfeed.write("plain", {"n": [1, 2]})
    shardfeed.write("shifted", "plain", transform=shift)
    open("rows.jsonl", "w").write('{"n": 1}\\n{"n": 2}\\n')
    for data, transform in ("shifted", None), ("plain", shift), (shardfeed.Stream("rows.jsonl", shift), None):
        print(next(iter(shardfeed.Loader(data, 2, shuffle=False, transform=transform, as_="numpy")))["n"].tolist())
"""


def test_transforms_see_globals_from_the_main_block(tmp_path):
    done = run_script(tmp_path, OFFSET_FROM_MAIN_BLOCK)
    assert done.stdout.splitlines() == ["[101, 102]"] * 3, done.stderr


def test_closing_loader_removes_leftover_temporary_file(folder, monkeypatch):
    monkeypatch.setenv("SHARDFEED_PORTABLE", "1")
    with load(folder, columns=["id"]) as loader:
        left = Path(loader._feed.temporary)
        left.touch()
        with pytest.raises(OSError, match=left.name):  # the error proves that the Go process uses this file name
            next(iter(loader))
    assert not left.exists()


SET_UP_LATER = """
import json, logging, multiprocessing, sys, shardfeed, settings
open(sys.argv[2], "a").write("once")
WEIGHT = 1
def transform(row):
    row = {"input_ids": [7] * 4, "weight": [WEIGHT] * 4, **settings.labels()}
    return {**row, "extra": [1] * 4} if logging.root.level == 5 else row
if __name__ == "__main__":
    WEIGHT, settings.MASKS = 0.5, True
    logging.root.setLevel(int(sys.argv[3]))
    stream = shardfeed.Stream(sys.argv[1], transform).pack(4)
    batch = next(iter(shardfeed.Loader(stream, 1, num_workers=0, as_="numpy")))
    multiprocessing.set_start_method("spawn")
    print(json.dumps([batch["weight"].tolist(), batch["labels"].tolist()]))
"""


def test_column_detection_sees_globals_set_at_run_time(folder, tmp_path):
    pytest.importorskip("cloudpickle")
    (tmp_path / "script.py").write_text(SET_UP_LATER)
    (tmp_path / "settings.py").write_text(
        "MASKS = False\ndef labels(): return {'labels': [-100, -100, 3, 3]} if MASKS else {}\n"
    )
    command, environment = (
        [sys.executable, tmp_path / "script.py", folder, tmp_path / "runs"],
        make_environment(tmp_path),
    )
    assert json.loads(subprocess.check_output([*command, "30"], env=environment)) == [[[0.5] * 4], [[-100, -100, 3, 3]]]
    assert (tmp_path / "runs").read_text() == "once"
    done = subprocess.run(
        [*command, "5"], env=environment, capture_output=True, text=True
    )  # a library's settings are not passed to the spawned process
    assert (
        done.returncode == 1
        and "with keys ['extra', 'input_ids', 'labels', 'weight'], but it returned keys ['input_ids'" in done.stderr
    )


@pytest.mark.parametrize("how", ["files", "workers"])
def test_disk_full_error_mentions_tmpdir(folder, tmp_path, how):
    small = [
        "unshare",
        "--map-root-user",
        "--mount",
        "sh",
        "-ec",
        'mount -t tmpfs -o size=1m tmpfs "$TMPDIR"; exec "$@"',
        "sh",
    ]
    environment = make_environment(tmp_path)
    if not shutil.which("unshare") or subprocess.run([*small, "true"], env=environment).returncode:
        pytest.skip("a small disk needs a mount namespace")
    done = subprocess.run(
        [*small, *PROGRAMS, "large_batches", how], env=environment, capture_output=True, text=True, timeout=300
    )
    assert done.returncode == 1 and re.search(
        "OSError: .*o space left on device.*set TMPDIR to a different directory", done.stderr
    ), done.stderr


def test_in_process_column_detection_handles_empty_documents(folder, monkeypatch):
    monkeypatch.setattr("shardfeed._transforms.streams.trial.TrialProcess.call", lambda *_: None)
    data = shardfeed.Stream(
        f"{folder}/part-0.jsonl.gz", lambda row: {"input_ids": [row["id"]] * 4 * (row["id"] > 2)}
    ).pack(4)
    with load(data, 28, shuffle=False) as loader:
        assert sorted(next(iter(loader))["input_ids"][:, 0].tolist()) == list(range(3, 31))


def descendant_pids(root):
    table = subprocess.run(["ps", "-A", "-o", "pid=", "-o", "ppid="], capture_output=True, text=True, check=True).stdout
    pairs = [tuple(map(int, line.split())) for line in table.splitlines()]
    found = [root]
    for parent in found:
        found += [pid for pid, its_parent in pairs if its_parent == parent]
    return found[1:]


def await_exit(pid):
    """Wait up to a minute for a process that is not our child to exit, and report whether it did."""
    try:
        if hasattr(select, "kqueue"):
            return bool(
                select.kqueue().control([select.kevent(pid, select.KQ_FILTER_PROC, fflags=select.KQ_NOTE_EXIT)], 1, 60)
            )
        with open(pidfd_open(pid)) as process:
            return bool(select.select([process], [], [], 60)[0])
    except ProcessLookupError:
        return True


@pytest.mark.parametrize("how", ["worker", "trial"])
def test_sigkill_leaks_no_processes_or_files(folder, tmp_path, how):
    environment = dict(make_environment(tmp_path), READY=str(tmp_path / "ready"))
    os.mkfifo(tmp_path / "ready")
    with (
        open(tmp_path / "ready", "r+b", 0) as ready,
        subprocess.Popen([*PROGRAMS, "hanging", folder, how], env=environment) as loop,
    ):
        try:
            assert select.select([ready], [], [], 120)[0]
            family = descendant_pids(loop.pid)
            assert len(family) >= 5  # two Go processes, the hanging process, its shell and its child
            for pid in family:
                if b"/bin/sh" in subprocess.check_output(["ps", "-o", "args=", str(pid)]):
                    os.kill(pid, signal.SIGTERM)  # job schedulers send SIGTERM before SIGKILL
        finally:
            loop.kill()
        assert [pid for pid in family if not await_exit(pid)] == []  # even though the parent has not been reaped yet
    assert os.listdir(environment["TMPDIR"]) == []


def test_loaders_can_exceed_soft_open_file_limit(folder, tmp_path):
    assert run(make_environment(tmp_path), "many_loaders", folder) == [list(range(6))] * 30


@pytest.mark.parametrize("portable", "01")
def test_concurrent_messages_do_not_interleave(tmp_path, monkeypatch, portable):
    """Messages from a thread, a forked child and the loader stay intact while the socket is full in both directions.

    Each batch needs a long message, and each step needs many messages.
    """
    monkeypatch.setenv("SHARDFEED_PORTABLE", portable)
    monkeypatch.setattr(frames, "widen", lambda end, _: end.setsockopt(socket.SOL_SOCKET, socket.SO_SNDBUF, 2048))
    numpy.savez(tmp_path / "wide.npz", **{f"c{number}": numpy.arange(500, dtype="int16") for number in range(1200)})
    steps = numpy.random.default_rng(0).integers(0, 500, (30, 3000)).tolist()
    with shardfeed.Loader(str(tmp_path / "wide.npz"), batch_sampler=steps, as_="numpy") as loader:
        batches = iter(loader)
        got = [next(batches)["c7"].tolist()]
        feed = loader._reader.feed
        stop, stopped = socket.socketpair()
        answers = []

        def call_until_stopped():
            while not answers or not select.select([stopped], [], [], 0)[0]:
                calls = feed.connect()
                with calls.socket:
                    answers.append(calls.call({"Warnings": True}))

        if (pid := os.fork()) == 0:
            try:
                call_until_stopped()
                os._exit(0)
            finally:
                os._exit(1)
        thread = threading.Thread(target=call_until_stopped)
        thread.start()
        with stop, stopped:
            try:
                got += [batch["c1199"].tolist() for batch in batches]
            finally:
                stop.send(b"x")
                thread.join()
                status = os.waitpid(pid, 0)[1]
    assert got == steps
    assert status == 0 and set(answers) == {None}


@pytest.mark.parametrize("portable", "01")
@pytest.mark.parametrize("buffer", [2048, 10_000, 50_000, 200_000])
def test_largest_frame_is_sent_atomically(monkeypatch, portable, buffer):
    monkeypatch.setenv("SHARDFEED_PORTABLE", portable)
    ours, theirs = socket.socketpair()
    with ours, theirs:
        with suppress(OSError):  # like_macos rejects this option
            ours.setsockopt(socket.SOL_SOCKET, socket.SO_SNDBUF, buffer)
        ours.setblocking(False)
        frame = frames.frame_of(bytes(8 * max_message_values(ours)))
        with pytest.raises(BlockingIOError):
            while True:
                assert ours.send(frame) == len(frame)


@pytest.mark.parametrize("seed", range(10))
def test_receiver_reassembles_fragmented_frames(seed):
    rng = random.Random(seed)
    messages = [rng.randbytes(rng.choice([0, 1, 8, 9, 40, 300])) for _ in range(50)]
    data = b"".join(map(frames.frame_of, messages))
    ours, theirs = frames.socket_pair()
    receiver, got = frames.Receiver(ours, 1000), []
    with ours, theirs:
        while data:
            size = rng.choice([1, 3, 8, 17, 500])
            theirs.sendall(data[:size])
            data = data[size:]
            assert messages[len(got)].startswith(receiver.peek(8)[: len(messages[len(got)])])
            receiver.read()
            got += receiver.messages
            receiver.messages.clear()
        theirs.close()
        with pytest.raises(EOFError):
            receiver.read()
    assert got == messages


def test_receiving_descriptor_over_open_file_limit_raises():
    ours, theirs = frames.socket_pair()
    limits = resource.getrlimit(resource.RLIMIT_NOFILE)
    with ours, theirs:
        frames.send(theirs, b"memory", [0])
        resource.setrlimit(resource.RLIMIT_NOFILE, (3, limits[1]))
        try:
            with pytest.raises(OSError) as caught:
                frames.Receiver(ours, 100).read()
        finally:
            resource.setrlimit(resource.RLIMIT_NOFILE, limits)
    assert caught.value.errno in (errno.EMFILE, errno.EMSGSIZE)  # macOS may report either error
