"""Tests the Dask program in the conversion guide, with both its input and its output on S3."""

import gzip
import http.client
import json
import queue
import random
import runpy
import subprocess
import sys
import threading
from collections import Counter
from contextlib import closing, contextmanager
from http.server import BaseHTTPRequestHandler, ThreadingHTTPServer
from pathlib import Path

import pytest
from stores import s3  # noqa: F401
from test_guides import Guide, samples_of

import shardfeed

psutil = pytest.importorskip("psutil")

FILES, TIMEOUT_SECONDS = 6, 300

# The cluster runs in its own process, because other tests fork. Each line of input is a number of workers. The program
# scales the cluster to that number, and prints the workers' pids.
CLUSTER = """
import os, sys
from dask.distributed import Client, LocalCluster

if __name__ == "__main__":
    cluster = LocalCluster(n_workers=0, threads_per_worker=1, host="127.0.0.1", dashboard_address=None, memory_limit=0)
    with cluster, Client(cluster) as client:
        print(cluster.scheduler_address, flush=True)
        for line in sys.stdin:
            cluster.scale(int(line))
            client.wait_for_workers(int(line))
            print(*client.run(os.getpid).values(), flush=True)
"""

TRAIN = """
import os, shardfeed, torch, torch.distributed as dist

dist.init_process_group("gloo")
model = torch.nn.parallel.DistributedDataParallel(torch.nn.Embedding(64, 1))
for batch in shardfeed.Loader(os.environ["TOKENS"], 64, pad={"input_ids": 0}):
    model(batch["input_ids"]).square().mean().backward()
    with torch.no_grad():
        model.module.weight -= model.module.weight.grad
    model.zero_grad()
dist.destroy_process_group()
"""


class Proxy(ThreadingHTTPServer):
    """An S3 proxy that counts the bytes sent for each source file, and blocks requests for the files in `holds`."""

    def __init__(self, store):
        super().__init__(("127.0.0.1", 0), ForwardingHandler)
        self.store = store
        self.sent = Counter()
        self.lock = threading.Lock()
        self.holds = set()
        self.held = queue.Queue()
        self.released = threading.Event()

    def handle_error(self, request, address):
        """Suppress connection errors, which are expected because the test kills clients."""


class ForwardingHandler(BaseHTTPRequestHandler):
    protocol_version = "HTTP/1.1"

    def forward(self):
        proxy, name = self.server, self.path.partition("?")[0].partition("/raw/")[2]
        body = self.rfile.read(int(self.headers.get("Content-Length", 0)))
        if name in proxy.holds:
            proxy.held.put(name)
            proxy.released.wait()
        with closing(http.client.HTTPConnection(proxy.store)) as connection:
            connection.request(self.command, self.path, body, dict(self.headers))
            answer = connection.getresponse()
            content = answer.read()
        with proxy.lock:
            proxy.sent[name] += len(content)
        self.send_response_only(answer.status)
        for header, value in answer.getheaders():
            if header.lower() not in ("transfer-encoding", "content-length", "connection"):
                self.send_header(header, value)
        self.send_header("Content-Length", answer.getheader("Content-Length") or len(content))
        self.end_headers()
        self.wfile.write(content)

    do_GET = do_HEAD = do_PUT = do_POST = do_DELETE = forward


@contextmanager
def start_proxy(store):
    with Proxy(store) as proxy:
        thread = threading.Thread(target=proxy.serve_forever)
        thread.start()
        try:
            yield proxy
        finally:
            proxy.released.set()
            proxy.shutdown()
            thread.join()


@contextmanager
def start_dask_cluster():
    """Start a Dask cluster, and yield its address and a scale(count) function that returns the worker processes."""
    Path("cluster.py").write_text(CLUSTER)
    with subprocess.Popen(
        [sys.executable, "cluster.py"], stdin=subprocess.PIPE, stdout=subprocess.PIPE, text=True
    ) as process:

        def scale(count):
            print(count, file=process.stdin, flush=True)
            return [psutil.Process(int(pid)) for pid in process.stdout.readline().split()]

        yield process.stdout.readline().strip(), scale


def has_exited(process):
    try:
        return process.status() == psutil.STATUS_ZOMBIE and process.num_threads() <= 1
    except psutil.NoSuchProcess:
        return True


def make_corpus(bucket):
    """Upload random text files to bucket, save a tokenizer locally, and return the file sizes by name."""
    tokenizers = pytest.importorskip("tokenizers")
    words = [f"w{n}" for n in range(63)]
    tokenizer = tokenizers.Tokenizer(
        tokenizers.models.WordLevel({word: n for n, word in enumerate([*words, "<|endoftext|>"])}, "w0")
    )
    tokenizer.pre_tokenizer = tokenizers.pre_tokenizers.Whitespace()
    tokenizer.save("tokenizer.json")
    draw, sizes = random.Random(1), {}
    for n in range(FILES):
        rows = [{"text": " ".join(draw.choices(words, k=draw.randrange(1, 40))), f"key{n}": n} for _ in range(150)]
        content = gzip.compress("\n".join(map(json.dumps, rows)).encode())
        bucket.put(f"raw/{n}.jsonl.gz", content)
        sizes[f"{n}.jsonl.gz"] = len(content)
    return sizes


def write_dask_script(command):
    """Write a Dask version of prepare.py, and return the conversion guide.

    The script combines the definitions from the pretraining guide with the main block from the conversion guide.
    """
    Guide("pretraining.md", command)
    definitions, _ = Path("prepare.py").read_text().split('if __name__ == "__main__":')
    guide = Guide("converting.md", command)
    (main,) = [block for block in guide.blocks("python") if "dask" in block]
    Path("prepare.py").write_text(definitions + main)
    return guide


def read_tokens(path):
    data = shardfeed.Dataset(path)
    return data._table["stored"], [list(row["input_ids"]) for row in data.__getitems__(range(len(data)))]


def test_dask_job_resumes_after_worker_and_driver_are_killed(s3, command, tmp_path, monkeypatch):  # noqa: F811
    pytest.importorskip("torch")
    monkeypatch.chdir(tmp_path)
    monkeypatch.setenv("SHARDFEED_CACHE", str(tmp_path / "cache"))
    monkeypatch.setenv("DASK_TEMPORARY_DIRECTORY", str(tmp_path))
    # Dask's profiler and its frequent ticks would use CPU time in idle processes.
    monkeypatch.setenv("DASK_DISTRIBUTED__WORKER__PROFILE__ENABLED", "False")
    monkeypatch.setenv("DASK_DISTRIBUTED__ADMIN__TICK__INTERVAL", "1s")
    guide, sizes, raw = write_dask_script(command), make_corpus(s3), f"{s3.url}/raw"
    count = shardfeed.write("alone", raw, transform=runpy.run_path("prepare.py")["tokenize"], num_workers=0)
    assert 0 < count < 150 * FILES

    with start_proxy(s3.address) as proxy, monkeypatch.context() as through_proxy:
        through_proxy.setenv("AWS_ENDPOINT_URL", f"http://127.0.0.1:{proxy.server_port}")
        through_proxy.setenv("SHARDFEED_CACHE", str(tmp_path / "cache of the cluster"))
        with start_dask_cluster() as (scheduler, scale):
            prepare = [sys.executable, "prepare.py", scheduler, raw]
            workers = scale(2)
            assert subprocess.check_output([*prepare, f"{s3.url}/unbroken"], text=True) == f"{count} documents\n"
            read = {name: proxy.sent[name] / size for name, size in sizes.items()}
            assert read.pop("0.jsonl.gz") >= 1  # this file is also read to detect the format and the columns
            assert set(read.values()) == {1}

            proxy.sent.clear()
            proxy.holds = set(sorted(sizes)[FILES // 2 :])
            with subprocess.Popen([*prepare, f"{s3.url}/tokens"]) as driver:
                try:
                    # Wait until every worker is blocked in the middle of a task.
                    waiting = {proxy.held.get(timeout=TIMEOUT_SECONDS) for _ in workers}
                    children = workers[0].children(recursive=True)
                    workers[0].kill()
                    waiting.add(proxy.held.get(timeout=TIMEOUT_SECONDS))  # a request from the replacement worker
                finally:
                    driver.kill()
            assert children
            for _ in range(10 * TIMEOUT_SECONDS):  # wait_procs alone would also wait for a zombie that nobody reaps
                if not psutil.wait_procs([child for child in children if not has_exited(child)], 0.1)[1]:
                    break
            assert all(map(has_exited, children))
            finished = [name for name in sizes if proxy.sent[name] and name != "0.jsonl.gz"]
            with pytest.raises((OSError, ValueError)):
                shardfeed.Dataset(f"{s3.url}/tokens")

            scale(3)
            proxy.sent.clear()
            proxy.holds = set()
            with subprocess.Popen([*prepare, f"{s3.url}/tokens"], stdout=subprocess.PIPE, text=True) as driver:
                proxy.released.set()  # the killed driver's tasks also continue
                assert driver.stdout.read() == f"{count} documents\n"
            # A few rows of one finished part are read again for verification.
            assert sum(proxy.sent[name] > 0 for name in finished) <= 1

    assert read_tokens(f"{s3.url}/tokens") == read_tokens(f"{s3.url}/unbroken") == read_tokens("alone")
    Path("train.py").write_text(TRAIN)
    monkeypatch.setenv("TOKENS", f"{s3.url}/tokens")
    _, steps = guide.run_python("torchrun --nproc-per-node=2 train.py")
    assert samples_of(steps) == list(range(count))
