"""A Dask cluster on the loopback interface, whose processes a test can kill. bench/executor.py also uses it."""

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
    """Return the loopback address. This replaces Dask's IP lookup, which connects a UDP socket to a public host."""
    assert host == HOST, f"Dask asked for the route to {host}"
    return HOST


def run_dask_server(pipe, folder, scheduler, threads, setup):
    """Run a Dask worker that connects to `scheduler`, or run the scheduler itself if `scheduler` is None."""

    async def run():
        # Dask starts an HTTP server even when the dashboard is disabled.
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
    distributed.utils._offload_executor = ThreadPoolExecutor(1)  # the original pool's thread is lost in a fork
    logging.disable(logging.CRITICAL)
    dask.config.set({"temporary-directory": folder, "distributed.worker.profile.enabled": False})
    os.chdir(folder)
    exec(setup, {})
    asyncio.run(run())


class Cluster:
    """A Dask scheduler and its workers, each in a separate process.

    The processes are daemonic, as under Dask's nanny, and are forked from a single-threaded helper process.
    """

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
                    FORK.Process(target=run_dask_server, args=(pipe, folder, *order), daemon=True).start()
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
