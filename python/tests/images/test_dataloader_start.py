"""Tests that iterations reuse startup work, but still detect changes that the program has made."""

import gc
import io
import os
import subprocess
import sys
import types
from pathlib import Path

import pytest

torch = pytest.importorskip("torch")
pytest.importorskip("torchvision")

from PIL import Image, ImageOps
from torchvision.io import decode_image
from torchvision.transforms import functional

from shardfeed import DataLoader
from shardfeed._deferred import check, recorder
from shardfeed._feed import launch
from shardfeed._imaging import engine, stock
from shardfeed._imaging.report import SharedVerdicts, Verdict

pytestmark = pytest.mark.filterwarnings("ignore:This DataLoader will create")

SMALL_FILE_PIXELS = recorder._SMALL_FILE_PIXELS  # read before any fixture changes it


class JPEGDataset:
    """A dataset that processes a JPEG file with Pillow. It calls the hook `first` before each sample."""

    def __init__(self, first=lambda: None):
        self.first = first
        file = io.BytesIO()
        Image.radial_gradient("L").crop((0, 0, 200, 150)).convert("RGB").save(file, "JPEG")
        self.file = file.getvalue()

    def __len__(self):
        return 6

    def __getitem__(self, row):
        self.first()
        return functional.to_tensor(
            ImageOps.mirror(
                Image.open(io.BytesIO(self.file)).convert("RGB").resize((90 + row, 90)).crop((0, 0, 80, 80))
            )
        )


def assert_matches_torch(loader, **options):
    """Assert that the loader yields the same batches as PyTorch's DataLoader, and return its native stats."""
    wanted = list(torch.utils.data.DataLoader(loader.dataset, 2, **options))
    torch.testing.assert_close(list(loader), wanted, rtol=0, atol=0)
    return loader.stats()["native"]


def unchanged(image, *rest):
    """Return the image unchanged. Tests use this function to monkeypatch Pillow."""
    return image


class Proxy:
    """A callable that compares equal to the function that it replaces, like a wrapt proxy."""

    __call__ = staticmethod(unchanged)

    def __eq__(self, other):
        return True


PATCHES = {
    "function": lambda: setattr(ImageOps, "mirror", unchanged),
    "method": lambda: setattr(Image.Image, "transpose", unchanged),
    "code": lambda: setattr(ImageOps.mirror, "__code__", unchanged.__code__),
    "proxy": lambda: setattr(ImageOps, "mirror", Proxy()),
    "added method": lambda: setattr(sys.modules["PIL.JpegImagePlugin"].JpegImageFile, "transpose", unchanged),
}


@pytest.mark.parametrize("place", ["worker_init_fn", "Dataset"])
@pytest.mark.parametrize("patch", PATCHES)
def test_monkeypatch_applied_in_worker_is_detected(patch, place):
    options = {"num_workers": 1, "worker_init_fn": (lambda _: PATCHES[patch]()) if place == "worker_init_fn" else None}
    native = assert_matches_torch(
        DataLoader(JPEGDataset(PATCHES[patch]) if place == "Dataset" else JPEGDataset(), 2, **options), **options
    )
    assert native["samples"] == 0 and "is patched" in native["reason"]


def test_worker_monkeypatch_in_later_epoch_is_detected():
    loader = DataLoader(JPEGDataset(), 2, num_workers=1)
    before = assert_matches_torch(loader)["samples"]
    loader.worker_init_fn = lambda _: PATCHES["method"]()
    native = assert_matches_torch(loader, num_workers=1, worker_init_fn=loader.worker_init_fn)
    assert native["samples"] == before > 0 and "is patched" in native["reason"]


@pytest.mark.parametrize("limit", [None, 7])
def test_worker_inherits_sys_tracebacklimit(monkeypatch, limit):
    if limit is not None:
        monkeypatch.setattr(sys, "tracebacklimit", limit, raising=False)
    loader = DataLoader([0], num_workers=1, collate_fn=lambda _: vars(sys).get("tracebacklimit", "unset"))
    assert list(loader) == [limit or "unset"]


def test_patch_detection_rescans_only_changed_or_new_modules(monkeypatch):
    searched, search = [], stock._search
    stock.changed()
    monkeypatch.setattr(
        stock, "_search", lambda module, with_classes: searched.append(module.__name__) or search(module, with_classes)
    )
    assert stock.changed() == "" and searched == []
    monkeypatch.setattr(ImageOps, "note", "harmless", raising=False)
    assert stock.changed() == "" and searched == ["PIL.ImageOps"]
    added = types.ModuleType("torchvision.transforms.added")
    added.resize = unchanged
    monkeypatch.delitem(sys.modules, "PIL.ImageOps")  # keep the module count unchanged
    monkeypatch.setitem(sys.modules, added.__name__, added)
    monkeypatch.setattr(stock.originals, "rebound", lambda *args, **options: [])
    assert stock.changed() == "torchvision.transforms.added.resize is patched"


@pytest.mark.parametrize(
    "dataset, options, expected",
    [
        (range(6), {"num_workers": 2}, [0, 0]),
        (range(6), {"num_workers": 3}, [1, 1]),
        (range(6), {"num_workers": "auto"}, [1, 1]),
        (range(6), {"num_workers": 2, "persistent_workers": True}, [1, 1]),
        (JPEGDataset(), {"num_workers": 2}, [0, 1]),
        (JPEGDataset(PATCHES["method"]), {"num_workers": 2}, [0, 1]),
        (JPEGDataset(PATCHES["function"]), {"num_workers": 3}, [1, 2]),
    ],
)
def test_main_process_searches_for_patches_only_if_workers_may_benefit(monkeypatch, dataset, options, expected):
    searches = []
    monkeypatch.setattr(stock, "search_before_forks", lambda: searches.append(None))
    loader = DataLoader(dataset, 2, multiprocessing_context="fork", **options)
    for searches_so_far in expected:
        list(loader)
        assert len(searches) == searches_so_far


WORKERS_WITHOUT_IMAGES = """
import sys, shardfeed
from PIL import Image
from shardfeed._imaging import originals

def setup_so_far(rows=None):
    return sorted(name for name in sys.modules if name.startswith("PIL.")), originals._module_code.cache_info().misses

loader = shardfeed.DataLoader(range(2), num_workers=2, collate_fn=setup_so_far, multiprocessing_context="fork")
in_workers = list(loader)
assert in_workers == 2 * [setup_so_far()], in_workers
assert Image.ID == [], Image.ID
"""


def test_workers_inherit_the_hooks_and_no_pillow_plugin_is_registered():
    subprocess.run([sys.executable, "-c", WORKERS_WITHOUT_IMAGES], check=True)


def test_default_arguments_changed_between_epochs_are_used(monkeypatch):
    def new_pixel(rows):
        return Image.new("L", (1, 1)).getpixel((0, 0))

    loader = DataLoader([0], num_workers=1, collate_fn=new_pixel, multiprocessing_context="fork")
    assert list(loader) == [0]
    monkeypatch.setattr(Image.new, "__defaults__", (7,))
    assert list(loader) == [7]


@pytest.mark.parametrize("workers", [0, 1])
def test_pauses_in_recording_keep_growing_across_epochs(workers):
    loader = DataLoader(range(4), num_workers=workers, collate_fn=lambda _: recorder.thread.recording is not None)
    assert list(loader) == [True, False, True, False]
    assert list(loader) == [True, False, False, False]


@pytest.mark.parametrize("is_patched", [False, True])
def test_dataset_that_starts_loading_images_in_a_later_epoch(monkeypatch, is_patched):
    dataset = torch.utils.data.Subset(range(6), range(6))
    loader = DataLoader(dataset, 2, num_workers=1)
    assert assert_matches_torch(loader)["samples"] == 0
    dataset.dataset = JPEGDataset()
    if is_patched:
        monkeypatch.setattr(Image.Image, "transpose", unchanged)
    assert assert_matches_torch(loader)["samples"] == (0 if is_patched else 6)


def test_pillow_self_check_runs_once_for_all_workers(tmp_path, monkeypatch):
    def difference(runner, differing):
        with open(tmp_path / "log", "a") as log:
            log.write("x")
        return "resize"

    monkeypatch.setattr(check, "difference", difference)
    with pytest.warns(UserWarning, match="native results do not match.*resize"):
        assert assert_matches_torch(DataLoader(JPEGDataset(), 2, num_workers=3))["samples"] == 0
    assert (tmp_path / "log").read_text() == "x"


def test_self_check_is_retried_if_a_worker_dies_during_it():
    with SharedVerdicts.for_forks() as shared:
        if (pid := os.fork()) == 0:
            shared.verdict("first", lambda: Verdict("differs", True, False))
            shared.verdict("second", lambda: os._exit(0))
            os._exit(1)
        assert os.waitpid(pid, 0)[1] == 0
        assert shared.verdict("first", pytest.fail) == Verdict("differs", True, False)
        assert shared.verdict("second", lambda: Verdict("mine")) == Verdict("mine")


@pytest.fixture
def launches(monkeypatch):
    """Return a list that collects every Go image process that this process starts."""
    processes = []

    def launch_and_record(*args, **options):
        process, messages = launch.launch(*args, **options)
        processes.append(process)
        return process, messages

    gc.collect()
    engine._idle.clear()
    monkeypatch.setattr(engine, "launch", launch_and_record)
    return processes


@pytest.mark.parametrize("closes", [True, False])
def test_go_process_is_reused_across_epochs_without_workers(launches, left, closes):
    loaders = [DataLoader(JPEGDataset(), 2), DataLoader(JPEGDataset(), 2)]
    kept = next(iter(loaders[0]))
    assert [assert_matches_torch(loader)["python_samples"] for loader in 2 * loaders] == [0, 0, 0, 0]
    assert kept.equal(next(iter(loaders[1])))
    assert len(launches) == 1 and launches[0].poll() is None
    if closes:
        loaders[1].close()
    else:
        loaders.clear()
    assert launches[0].poll() is not None and not left()


def test_concurrent_iterators_use_separate_go_processes(launches):
    loader = DataLoader(JPEGDataset(), 2)
    list(loader)
    batches_match = [first.equal(second) for first, second in zip(loader, loader)]
    assert len(batches_match) == 3 and all(batches_match)
    states = ["running" if process.poll() is None else "exited" for process in launches]
    assert sorted(states) == ["exited", "running"]


def test_killed_idle_go_process_is_replaced(launches):
    loader = DataLoader(JPEGDataset(), 2)
    list(loader)
    launches[0].kill()
    launches[0].wait()
    assert assert_matches_torch(loader)["python_samples"] == 0 and len(launches) == 2


class SmallJPEGDataset:
    """A dataset of 16 crops of a small JPEG file, decoded with either Pillow or torchvision."""

    def __init__(self, size=(64, 48), decoder="Pillow"):
        self.decoder = decoder
        file = io.BytesIO()
        Image.radial_gradient("L").resize(size).convert("RGB").save(file, "JPEG")
        self.file = file.getvalue()

    def __len__(self):
        return 16

    def __getitem__(self, row):
        if self.decoder == "Pillow":
            image = functional.pil_to_tensor(Image.open(io.BytesIO(self.file)).convert("RGB"))
        else:
            image = decode_image(torch.frombuffer(bytearray(self.file), dtype=torch.uint8))
        return image[:, row : row + 16, :16]


@pytest.fixture
def small_files_wait(monkeypatch):
    """Restore the default delay before small JPEG files are decoded natively, which conftest.py disables."""
    monkeypatch.setattr(recorder, "_SMALL_FILE_PIXELS", SMALL_FILE_PIXELS)


@pytest.mark.filterwarnings("ignore:The image decoding and encoding capabilities")
@pytest.mark.parametrize("decoder", ["Pillow", "torchvision"])
def test_small_images_do_not_start_a_go_process(launches, small_files_wait, decoder):
    native = assert_matches_torch(DataLoader(SmallJPEGDataset(decoder=decoder), 2))
    assert (launches, native["samples"]) == ([], 0)
    assert "so small" in native["reason"]


SMALL_FILES_IN_WORKERS = """
import io, sys, torch, shardfeed
from PIL import Image
from torchvision.transforms import functional

file = io.BytesIO()
Image.new("RGB", (64, 48)).save(file, "JPEG")
commands = []
sys.addaudithook(lambda event, arguments: event == "subprocess.Popen" and commands.append(arguments[1]))

def started():
    return [command for command in commands if "shardfeed" in command[0]], "shardfeed._deferred.tensors" in sys.modules

def collate(rows):
    return torch.stack([functional.to_tensor(Image.open(file).convert("RGB")) for _ in rows]), started()

loader = shardfeed.DataLoader(range(8), 2, num_workers=2, collate_fn=collate, multiprocessing_context="fork")
in_workers = [state for _, state in loader]
assert in_workers == 4 * [([], False)], in_workers
assert started() == ([], False), started()
"""


def test_small_images_skip_native_startup_in_all_processes():
    subprocess.run([sys.executable, "-c", SMALL_FILES_IN_WORKERS], check=True)


def test_larger_images_load_natively_from_the_first_batch(launches, small_files_wait):
    loader = DataLoader(SmallJPEGDataset((80, 80)), 2)
    next(iter(loader))
    assert (len(launches), loader.stats()["native"]["samples"]) == (1, 2)


@pytest.mark.parametrize("workers", [0, 1])
def test_small_images_load_natively_after_sample_threshold(small_files_wait, monkeypatch, workers):
    monkeypatch.setattr(recorder, "_SAMPLES_BEFORE_SMALL_FILES", 4)
    native = assert_matches_torch(DataLoader(SmallJPEGDataset(), 2, num_workers=workers))
    assert (native["python_samples"], native["samples"]) == (4, 12)


@pytest.mark.parametrize("workers", [0, 2])
def test_small_images_load_natively_after_several_short_epochs(small_files_wait, monkeypatch, workers):
    monkeypatch.setattr(recorder, "_SAMPLES_BEFORE_SMALL_FILES", 32)
    loader = DataLoader(SmallJPEGDataset(), 2, num_workers=workers)
    assert [assert_matches_torch(loader)["samples"] for _ in range(3)] == [0, 0, 16]


def test_go_process_starts_with_gomaxprocs_1(monkeypatch, capfd):
    monkeypatch.setenv("GOMAXPROCS", "96")
    monkeypatch.setenv("GODEBUG", "schedtrace=100000")  # makes the Go runtime print its settings at startup
    reader = engine.Engine(None, {"LocalRanks": 8, "RanksOnCores": 8, "Readers": 4})
    reader.check_support([])
    reader.close()
    assert "gomaxprocs=1 " in capfd.readouterr().err


def test_epoch_start_benchmark_runs(tmp_path, monkeypatch):
    pytest.importorskip("psutil")
    monkeypatch.syspath_prepend(Path(__file__).parents[3] / "bench")
    from recipes import contest, recipe, report, starts

    result = contest.measure(starts.RECIPES[0], recipe.Job(tmp_path, tmp_path, 0, True), 1, {})
    assert result["missing"] == {} and "| `epoch-start`: " in report.markdown([result])
