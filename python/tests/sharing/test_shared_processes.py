"""Workers and ranks map the same file, and use another process's file only if that is safe."""

import fcntl
import multiprocessing
import os
import signal
import subprocess
import sys

import pytest
from shared_rows import chats, mapped_inodes

from shardfeed import shared
from shardfeed._sharing import ranks

FORK = multiprocessing.get_context("fork")
PROGRAM = """
import multiprocessing, os, sys
from shardfeed import shared

def inode(table):
    return os.fstat(table._records._block.descriptor).st_ino

def check(table, rows, parents_inode):
    assert all(table[f"k{i}"] == f"{i:04000}" for i in range(500)) and rows == [2, 3]
    assert inode(table) == parents_inode and "torch" not in sys.modules

if __name__ == "__main__":
    table = shared({f"k{i}": f"{i:04000}" for i in range(500)})
    arguments = table, shared([1, 2, 3])[1:], inode(table)
    child = multiprocessing.get_context(sys.argv[1]).Process(target=check, args=arguments)
    child.start()
    child.join()
    sys.exit(child.exitcode)
"""


@pytest.mark.parametrize("method, portable", [("spawn", "0"), ("spawn", "1"), ("forkserver", "1")])
def test_spawned_process_maps_same_shared_memory_file(method, portable, tmp_path):
    (tmp_path / "main.py").write_text(PROGRAM)
    variables = dict(os.environ, PYTHONHASHSEED="random", SHARDFEED_PORTABLE=portable)
    subprocess.run([sys.executable, tmp_path / "main.py", method], env=variables, check=True)


@pytest.fixture
def start_rank():
    """Yield a function that forks a process, which calls shared(rows).

    The function returns the process, and a callable that fetches the rows as that process sees them.
    """
    processes = []

    def start(rows, prepare=lambda: None):
        ours, theirs = FORK.Pipe()

        def main():
            prepare()
            items = shared(rows)
            while theirs.recv():
                theirs.send(list(items))

        def read():
            ours.send(True)
            return ours.recv()

        processes.append(FORK.Process(target=main))
        processes[-1].start()
        theirs.close()
        assert read() == rows
        return processes[-1], read

    yield start
    for process in processes:
        process.kill()
        process.join()


@pytest.fixture
def rows():
    """Return 1,500 chat records, seeded by PID so that concurrent test runs do not share memory."""
    return list(chats(1500, seed=os.getpid()))


def test_ranks_share_memory_even_if_owner_stops_or_dies(start_rank, rows):
    owner, _ = start_rank(rows)
    os.kill(owner.pid, signal.SIGSTOP)
    second, read = start_rank(rows)
    assert mapped_inodes(second.pid) == mapped_inodes(owner.pid) != mapped_inodes()
    owner.kill()
    owner.join()
    assert read() == rows
    start_rank(rows)


def test_checksum_collision_does_not_share_wrong_data(monkeypatch, rows):
    deduplicate_block = ranks.deduplicate_block
    monkeypatch.setattr(ranks, "deduplicate_block", lambda block, _: deduplicate_block(block, os.getpid()))
    first, second = shared([*rows, "a"]), shared([*rows, "b"])
    assert (first[-1], second[-1]) == ("a", "b")


def test_unsealed_memfd_is_not_shared_between_ranks(start_rank, rows):
    owner, _ = start_rank(rows, prepare=lambda: setattr(fcntl, "fcntl", lambda *_: 0))
    second, _ = start_rank(rows)
    assert mapped_inodes(second.pid) != mapped_inodes(owner.pid)


def test_memory_owned_by_another_user_is_not_shared(start_rank, rows, monkeypatch):
    other_user = os.geteuid() + 1
    monkeypatch.setattr(os, "geteuid", lambda: other_user)  # the kernel still reports the owner's real user
    (owner, _), (second, _) = start_rank(rows), start_rank(rows)
    assert mapped_inodes(second.pid) != mapped_inodes(owner.pid)


def test_shared_list_sent_through_pipe_outlives_sender(rows):
    ours, theirs = FORK.Pipe()
    sender = FORK.Process(target=lambda: theirs.send(shared(rows)[:2]))
    sender.start()
    sender.join()
    assert ours.recv() == rows[:2]
