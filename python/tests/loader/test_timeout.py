"""The timeout option applies to opening and reading, and its error says what the Loader was waiting for."""

import os
import pickle
import signal
import subprocess
import threading
from functools import partial

import pytest

from shardfeed import Dataset, Loader, concat, mix
from shardfeed._feed.calls import Calls
from test_loader_bad import left
from file_server import Files, Server

pyarrow = pytest.importorskip("pyarrow")
parquet = pytest.importorskip("pyarrow.parquet")
pytestmark = pytest.mark.filterwarnings("ignore::UserWarning")  # the simulated outages cause warnings


class FaultInjectingHandler(Files):
    """A file handler that first calls server.fault(request), and serves the file only if that returns false."""

    def do_HEAD(self):
        return b"" if self.server.fault(self) else super().do_HEAD()


@pytest.fixture
def store(tmp_path, monkeypatch):
    monkeypatch.setenv("SHARDFEED_CACHE", str(tmp_path / "cache"))
    for number in range(2):
        parquet.write_table(pyarrow.table({"x": [number] * 8}), tmp_path / f"{number}.parquet")
    with Server(("127.0.0.1", 0), FaultInjectingHandler) as server:
        server.folder = tmp_path
        server.fault = lambda request: False
        server.url = f"http://127.0.0.1:{server.server_port}/ranges"
        threading.Thread(target=server.serve_forever, args=(0.01,)).start()
        yield server
        server.shutdown()


@pytest.fixture
def index(store, command, tmp_path):
    subprocess.run(
        [command, "index", store.url + "/{0..1}.parquet", "--out", tmp_path / "a.index"],
        check=True,
        capture_output=True,
    )
    return tmp_path / "a.index"


def respond_unavailable(request):
    request.send_error(503)
    return True


def assert_times_out(load, *texts):
    """Assert that loading times out with an error message that contains all of `texts`.

    Retry with longer timeouts, because a slow machine may time out before it reaches the blocking operation.
    """
    for timeout in 1.5, 6, 24:
        with pytest.raises(RuntimeError, match=f"timed out after {timeout} s") as caught:
            list(load(as_="numpy", timeout=timeout))
        if all(text in str(caught.value) for text in texts):
            return
    pytest.fail(f"expected the error to contain all of {texts}, but got: {caught.value}")


def test_loader_open_times_out_during_outage(store):
    before = left()[0]
    store.fault = respond_unavailable
    assert_times_out(partial(Loader, store.url + "/0.parquet"), "opening the dataset", "0.parquet", "503")
    assert left()[0] == before


@pytest.mark.parametrize("options", [{}, {"transform": dict, "num_workers": 1}, {"transform": dict, "num_workers": 0}])
def test_loader_read_times_out_during_outage(store, index, options):
    def load(**more):
        store.fault = lambda request: False
        loader = Loader(index, **options, **more)
        store.fault = respond_unavailable
        return loader

    # With workers, the timeout occurs while waiting for a worker's batch, so the error doesn't say "reading files".
    activity = "waiting for" if options.get("num_workers") else "reading files"
    assert_times_out(load, activity, ".parquet", "503")


@pytest.mark.parametrize("make", [Dataset, lambda url, timeout: mix({"a": url, "b": url}, [1, 1], timeout=timeout)])
def test_dataset_open_times_out_during_outage(store, make):
    store.fault = respond_unavailable
    with pytest.raises(
        RuntimeError,
        match="The Dataset timed out after 0.2 seconds while opening the dataset. It was waiting for .*0.parquet",
    ):
        make(store.url + "/0.parquet", timeout=0.2)
    store.fault = lambda request: False
    assert make(store.url + "/0.parquet", timeout=60)[0] == {"x": 0}


def test_dataset_read_times_out_during_outage(store, index):
    def load(as_, timeout):
        store.fault = lambda request: False
        data = Dataset(index, timeout=timeout).select([0])
        store.fault = respond_unavailable
        return data[0]

    assert_times_out(load, "The Dataset", "reading files", ".parquet", "503")


def test_derived_datasets_and_loaders_inherit_timeout(store, tmp_path, monkeypatch):
    path = tmp_path / "0.parquet"
    data = Dataset(path, timeout=400)
    requests, call = [], Calls.call
    monkeypatch.setattr(Calls, "call", lambda calls, request: requests.append(request) or call(calls, request))
    for make, seconds in [
        (lambda: Dataset(data, columns=["x"]), 400),
        (lambda: Dataset(data, timeout=350), 350),
        (lambda: data.split(0.5)[0].column("x"), 400),
        (lambda: pickle.loads(pickle.dumps(data))[0], 400),
        (lambda: mix([path, data], [1, 1]), 400),
        (lambda: concat([path, data], timeout=350), 350),
        (lambda: Loader(data, as_="numpy"), 400),
        (lambda: Loader(data, as_="numpy", timeout=350), 350),
    ]:
        requests.clear()
        make()
        assert {(request["OpenTimeout"], request["Timeout"]) for request in requests if "Lost" not in request} == {
            (seconds * 10**9,) * 2
        }
    with pytest.raises(ValueError, match="timeout must be .*, but got -1"):
        Dataset(path, timeout=-1)


def test_timeout_error_identifies_suspended_process(store, index):
    asked = threading.Semaphore(0)

    def stop(request):
        if request.command == "GET":
            os.kill(pid, signal.SIGSTOP)
            # Signals are asynchronous. Respond only once the process has stopped, or it could finish the download
            # and release its lock first.
            os.waitid(os.P_PID, pid, os.WSTOPPED | os.WNOWAIT)
            asked.release()

    first = Loader(index, 16, as_="numpy", shuffle=False)
    pid = first._feed.process.pid
    store.fault = stop
    first._feed.start(0, 0, 1)
    assert asked.acquire(timeout=60)
    assert_times_out(partial(Loader, index, 16, shuffle=False), f"process {pid}, which is suspended")


@pytest.mark.parametrize("timeout, seconds", [(0, None), (60, 300), (3600, 3600)])
def test_timeout_is_passed_to_reader_process(monkeypatch, timeout, seconds):
    """The Loader passes its timeout to the reader process as the I/O timeout, raised to at least 300 s.

    The Go tests check that the reader process keeps retrying for that long.
    """
    requests, call = [], Calls.call
    monkeypatch.setattr(Calls, "call", lambda calls, request: requests.append(request) or call(calls, request))
    Loader([0], as_="numpy", timeout=timeout)
    assert requests[0].get("Timeout") == (seconds and seconds * 10**9)


def test_open_times_out_if_server_never_responds(store):
    over = threading.Event()
    store.fault = lambda request: over.wait(60)
    try:
        assert_times_out(partial(Loader, store.url + "/0.parquet"), "opening the dataset", "0.parquet")
    finally:
        over.set()


def test_cached_listing_is_used_during_outage(store):
    Loader(store.url + "/0.parquet", as_="numpy")
    store.fault = respond_unavailable
    assert len(Loader(store.url + "/0.parquet", 1, as_="numpy", timeout=0.001)) == 8


def test_computation_does_not_count_toward_timeout(store, tmp_path):
    """Opening and resuming a local dataset succeed with a 1 µs timeout, because only waiting counts."""
    data = Dataset(tmp_path / "0.parquet").split(0.5)[0]
    state = Loader(data, 1, as_="numpy").state_dict()
    loader = Loader(data, 1, as_="numpy", timeout=1e-6)
    loader.load_state_dict(state)
    assert len(loader) == 4


@pytest.mark.parametrize(
    "status, text", [(403, "cannot access the files"), (404, "no other file of the dataset was found either")]
)
def test_error_for_uploaded_index_shows_expected_data_url(store, command, tmp_path, status, text):
    (tmp_path / "data").mkdir()
    for name in "0.parquet", "1.parquet":
        (tmp_path / name).rename(tmp_path / "data" / name)
    subprocess.run(
        [command, "index", tmp_path / "data", "--out", tmp_path / "data.index"], check=True, capture_output=True
    )
    store.fault = lambda request: ".parquet" in request.path and (request.send_error(status) or True)
    with pytest.raises(OSError, match=text) as caught:
        Dataset(store.url + "/data.index")[0]
    assert f"{store.url}/data/0.parquet" in str(caught.value)
    assert ("next to its data files" in str(caught.value)) == (status == 404)


def test_close_does_not_hang_on_unkillable_process(tmp_path, monkeypatch):
    """close() returns even if the reader process survives SIGKILL, as it does on a hung mount."""
    (tmp_path / "a.csv").write_text("x\n1\n")
    loader, survivors = Loader(tmp_path / "a.csv", as_="numpy"), []
    with monkeypatch.context() as patch:
        patch.setattr("subprocess.Popen.kill", lambda process: survivors.append(process))
        loader.close()
    assert survivors[0].returncode is None
    survivors[0].kill()
    survivors[0].wait()
