"""Tests exceptions with unusual classes: what the loaders print, and which of PyAV's I/O errors are bad rows."""

import dataclasses
import errno
import gc
import io
import traceback
import weakref

import pytest

pytest.importorskip("torch")
from torch.utils import data

from shardfeed import DataLoader, Loader
from videos import write_video


class FailsAtRow3:
    def __init__(self, fail):
        self.fail = fail

    def __len__(self):
        return 4

    def __getitem__(self, index):
        return self.fail() if index == 3 else index


class TakesCode(Exception):
    def __str__(self):
        return f"code {self.args[0]:d}"


class IgnoresArguments(Exception):
    def __init__(self, *_):
        super().__init__("code 42")


class HasMessageAttribute(Exception):
    message = "a default"


class TakesTwo(Exception):
    def __init__(self, word, code):
        super().__init__(f"{word} {code}")


class Unprintable(RuntimeError):
    def __str__(self):
        return self.missing


@dataclasses.dataclass(frozen=True)
class Frozen(Exception):
    text: str


def raising(kind, *arguments):
    def fail():
        raise kind(*arguments)

    return fail


def error_of(kind, fail, **options):
    with pytest.raises(Exception) as caught:
        list(kind(FailsAtRow3(fail), 2, num_workers=1, **options))
    return caught.value


def assert_shows(error, message):
    printed = "".join(traceback.format_exception(type(error), error, None))
    assert "The error occurred in row 3." in printed
    assert message in printed


@pytest.mark.parametrize("kind", [DataLoader, Loader])
@pytest.mark.parametrize(
    "call",
    [
        (TakesCode, 42),
        (IgnoresArguments,),
        (HasMessageAttribute, "code 42"),
        (TakesTwo, "code", 42),
        (Unprintable, "code 42"),
        (OSError, "code 42", 7),
    ],
    ids=lambda call: call[0].__name__,
)
def test_error_shows_row_and_message_and_keeps_its_class(kind, call):
    error = error_of(kind, raising(*call))
    assert_shows(error, "code 42")
    assert type(error) is (call[0] if kind is Loader else type(error_of(data.DataLoader, raising(*call))))


@pytest.mark.parametrize("kind", [DataLoader, Loader])
def test_immutable_error_shows_row_and_message(kind):
    assert_shows(error_of(kind, raising(Frozen, "code 42")), "code 42")


@pytest.mark.parametrize("kind", [DataLoader, Loader])
def test_corrupt_sound_shows_row_and_message(kind):
    soundfile = pytest.importorskip("soundfile")
    error = error_of(kind, lambda: soundfile.read(io.BytesIO(b"not a sound")))
    assert isinstance(error, soundfile.LibsndfileError)
    assert "Format not recognised" in str(error)
    assert_shows(error, "Format not recognised")


@pytest.mark.parametrize("kind", [DataLoader, Loader])
def test_missing_video_shows_row_and_message(kind, tmp_path):
    av = pytest.importorskip("av")
    assert_shows(error_of(kind, lambda: av.open(str(tmp_path / "missing.mkv"))), "No such file")


@pytest.mark.parametrize("kind, options", [(DataLoader, {}), (Loader, {}), (Loader, {"drop_bad": True})])
def test_unprintable_error_is_skipped(kind, options):
    with pytest.warns(UserWarning, match="row 3.*code 42"):
        (batch,) = kind(FailsAtRow3(raising(Unprintable, "code 42")), 4, num_workers=0, skip_bad=1, **options)
    assert set(batch.tolist()) == {0, 1, 2}


def test_original_error_does_not_keep_the_iterator_alive():
    batches = iter(DataLoader(FailsAtRow3(raising(TakesCode, 42)), 4, num_workers=1))
    reference = weakref.ref(batches)
    gc.disable()
    try:
        try:
            next(batches)
        except TakesCode:
            del batches
        assert reference() is None
    finally:
        gc.enable()


@pytest.mark.parametrize("kind, workers", [(DataLoader, 0), (DataLoader, 1), (Loader, 1)])
@pytest.mark.parametrize("source", ["path", "bytes", "wrapped error"])
def test_truncated_matroska_is_skipped(kind, workers, source, tmp_path):
    av = pytest.importorskip("av")
    path = tmp_path / "truncated.mkv"
    write_video(path, frames=3, size=32)
    path.write_bytes(path.read_bytes()[:300])

    def read():
        try:
            av.open(io.BytesIO(path.read_bytes()) if source == "bytes" else str(path))
        except OSError as error:
            if source == "wrapped error":
                raise RuntimeError(f"Cannot decode: {error}") from error
            raise

    with pytest.warns(UserWarning, match="Skipping row 3.*Errno 5"):
        (batch,) = kind(FailsAtRow3(read), 4, shuffle=False, num_workers=workers, skip_bad=1)
    assert batch.tolist() == [0, 1, 2, 0]


@pytest.mark.parametrize("source", ["vanished file", "playlist", "file object", "other library"])
def test_real_io_error_is_not_skipped(source, tmp_path):
    av = pytest.importorskip("av")
    (tmp_path / "playlist").write_text("#EXTM3U\n")

    class FailingFile:
        def read(self, size):
            raise OSError(errno.EIO, "Input/output error")

    def read():
        if source == "file object":
            av.open(FailingFile())
        if source == "other library":
            raise OSError(errno.EIO, "Input/output error", __file__)
        av.error.err_check(-errno.EIO, str(tmp_path / source))

    assert_shows(error_of(DataLoader, read, skip_bad=4), "Errno 5")
