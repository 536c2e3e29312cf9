"""Ranks started by the tests listen only on the loopback interface."""

import os
import subprocess
import sys

import pytest
from launcher import on_loopback

PROGRAM = """
import psutil, torch.distributed as dist

store = dist.TCPStore("127.0.0.1", 0, 1, is_master=True)
dist.init_process_group("gloo", store=store, rank=0, world_size=1)
print(*{each.laddr.ip for each in psutil.Process().net_connections() if each.status == psutil.CONN_LISTEN})
dist.destroy_process_group()
"""


@pytest.mark.parametrize("fresh", [False, True])
def test_tcp_store_and_gloo_listen_only_on_loopback(fresh, capfd):
    pytest.importorskip("torch")
    pytest.importorskip("psutil")
    if fresh:
        subprocess.run([sys.executable, "-c", PROGRAM], env={**os.environ, **on_loopback(os.environ)}, check=True)
    else:
        exec(PROGRAM, {})
    assert capfd.readouterr().out.splitlines()[-1] == "127.0.0.1"
