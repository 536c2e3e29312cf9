"""A Dask cluster on loopback, whose processes a test can kill. bench/executor.py uses it too."""

import asyncio
import contextlib
import logging
import multiprocessing
import os
import sys
import tempfile
import types
from concurrent.futures import ThreadPoolExecutor

import dask
import distributed

HOST = "127.0.0.1"
FORK = multiprocessing.get_context("fork")


def own_address(host, port, family):
    """Replace Dask's search for its own address, which by default connects a UDP socket to a public one."""
    assert host == HOST, f"Dask asked for the route to {host}"
    return HOST


def serve(pipe, folder, scheduler, threads, setup):
    """Run a worker, or the scheduler if there is none yet."""

    async def run():
        # Dask has an HTTP server even without a dashboard.
        options = {"host": HOST, "port": 0, "dashboard": False, "dashboard_address": f"{HOST}:0"}
        if scheduler is None:
            server = distributed.Scheduler(**options)
        else:
            server = distributed.Worker(scheduler, nthreads=threads, memory_limit=0, **options)
        async with server:
            pipe.send((os.getpid(), server.address))
            await server.finished()

    sys.modules["__main__"] = types.ModuleType("__main__")  # another machine would not have this program's classes
    distributed.utils._get_ip = own_address
    distributed.utils._offload_executor = ThreadPoolExecutor(1)  # its thread does not survive a fork
    logging.disable(logging.CRITICAL)
    dask.config.set({"temporary-directory": folder, "distributed.worker.profile.enabled": False})
    os.chdir(folder)
    exec(setup, {})
    asyncio.run(run())


class Cluster:
    """Its processes are daemons, as under Dask's nanny. They are forked from a process without threads."""

    def __init__(self, *threads):
        self.pipe, theirs = FORK.Pipe()
        self.starter = FORK.Process(target=self.start_servers, args=(theirs,))
        self.starter.start()
        self.pipe.send((None, 0, ""))
        self.scheduler, self.address = self.pipe.recv()
        self.workers, self.clients = [], []
        for count in threads:
            self.add(count)

    def start_servers(self, pipe):
        self.pipe.close()
        with tempfile.TemporaryDirectory() as folder:
            with contextlib.suppress(EOFError):
                while order := pipe.recv():
                    FORK.Process(target=serve, args=(pipe, folder, *order), daemon=True).start()
            for child in multiprocessing.active_children():
                child.kill()
                child.join()

    def add(self, threads=1, setup=""):
        """Start a worker that first runs the statements in `setup`, and return its process ID."""
        self.pipe.send((self.address, threads, setup))
        self.workers.append(self.pipe.recv()[0])
        return self.workers[-1]

    def client(self, **options):
        self.clients.append(distributed.Client(self.address, set_as_default=False, **options))
        return self.clients[-1]

    def __enter__(self):
        return self

    def __exit__(self, *error):
        for client in self.clients:
            with contextlib.suppress(Exception):
                client.close(timeout=5)
        self.pipe.send(None)
        self.starter.join()
