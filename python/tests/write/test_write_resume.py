"""A resumed or multi-part write detects changed settings, and continues if nothing has changed."""

import os
import subprocess
import sys
import types

import numpy as np
import pytest

import shardfeed

pa = pytest.importorskip("pyarrow")
pytestmark = pytest.mark.filterwarnings("error::UserWarning")

CHANGED = "The transform or the source has changed"


def read_columns(path):
    return pa.concat_tables(pa.ipc.open_file(str(name)).read_all() for name in sorted(path.glob("*.arrow"))).to_pydict()


def fail_at(n):
    """Raise OSError if $FAIL_AT equals `n`.

    write() does not hash environment variables, so changing FAIL_AT does not count as changing the transform.
    """
    if os.environ.get("FAIL_AT") == str(n):
        raise OSError("the disk went away")


def setting_in_class_attribute():
    """Return functions that read and modify a setting stored in an inherited class attribute."""

    class Base:
        end = 1

    class Config(Base):
        pass

    return lambda: Config.end, lambda: setattr(Base, "end", 2)


def setting_in_module_attribute():
    """Return functions that read and modify a setting stored in a module attribute."""
    config = types.ModuleType("config")
    config.MAX = 1
    return lambda: config.MAX, lambda: setattr(config, "MAX", 2)


def setting_in_long_string():
    """Return functions that read and modify a setting stored at the end of a long string."""
    chat = types.SimpleNamespace(template="a" * 5000 + "1")
    return lambda: int(chat.template[-1]), lambda: setattr(chat, "template", "a" * 5000 + "2")


def setting_in_large_dict():
    """Return functions that read and modify one entry of a large dict."""
    words = {f"w{n}": 1 for n in range(20_000)}
    return lambda: words["w15001"], lambda: words.update(w15001=2)


def setting_in_large_array():
    """Return functions that read and modify one element of a large array."""
    table = np.ones(100_000, np.int64)
    return lambda: int(table[777]), lambda: table.put(777, 2)


def setting_in_data_frame():
    """Return functions that read and modify a setting stored in a pandas DataFrame."""
    frame = pytest.importorskip("pandas").DataFrame({"end": ["1"]})
    return lambda: int(frame.end[0]), lambda: frame.update({"end": ["2"]})


def setting_in_slots():
    """Return functions that read and modify an attribute of an object that uses __slots__."""

    class Config:
        __slots__ = ["end"]

    config = Config()
    config.end = 1
    return lambda: config.end, lambda: setattr(config, "end", 2)


def setting_in_tokenizer():
    """Return functions that read and modify a token ID in a Hugging Face tokenizer."""
    tokenizers = pytest.importorskip("tokenizers")

    def make_tokenizer(first, second):
        return tokenizers.Tokenizer(
            tokenizers.models.WordLevel({**{f"w{n}": n for n in range(900)}, first: 900, second: 901}, "w0")
        )

    made = [make_tokenizer("a", "b")]
    return lambda: made[0].token_to_id("a") - 899, lambda: made.__setitem__(0, make_tokenizer("b", "a"))


# Each entry returns two functions: one reads a setting, and the other changes it from 1 to 2.
SETTINGS = [
    setting_in_class_attribute,
    setting_in_module_attribute,
    setting_in_long_string,
    setting_in_large_dict,
    setting_in_large_array,
    setting_in_data_frame,
    setting_in_slots,
    setting_in_tokenizer,
]


@pytest.mark.parametrize("setting", SETTINGS)
def test_resume_detects_setting_that_affects_a_single_row(tmp_path, monkeypatch, setting):
    get, change = setting()

    def write(name, **options):
        def transform(n):
            fail_at(n)
            return get() if n == 150 else 0

        return shardfeed.write(tmp_path / name, range(400), transform=transform, num_workers=0, resume=True, **options)

    assert write("finished") == write("finished") == 400
    write("parts", part=(0, 2))
    monkeypatch.setenv("FAIL_AT", "250")
    with pytest.raises(OSError, match="went away"):
        write("failed")
    monkeypatch.delenv("FAIL_AT")
    change()
    for name, options in ("finished", {}), ("failed", {}), ("parts", {"part": (1, 2)}):
        with pytest.raises(ValueError, match=f"{CHANGED}: rows 128 to 191"):
            write(name, **options)


def test_resume_detects_changed_environment_variable(tmp_path, monkeypatch):
    def write():
        return shardfeed.write(
            tmp_path / "a", range(100), transform=lambda n: os.environ["END"], num_workers=0, resume=True
        )

    monkeypatch.setenv("END", "a")
    write()
    monkeypatch.setenv("END", "b")
    with pytest.raises(ValueError, match=CHANGED):
        write()


@pytest.mark.parametrize("kind", [list, iter])
@pytest.mark.parametrize("probes", [128, 2])
def test_resume_accepts_harmless_setting_change(tmp_path, monkeypatch, kind, probes):
    """If a changed setting affects no stored row, write() resumes without a warning, however few it samples."""
    monkeypatch.setattr("shardfeed._writing.probes._MOST", probes)
    bad = [350]

    def write():
        return shardfeed.write(
            tmp_path / "a", kind(range(400)), transform=lambda n: n + 0 // (n not in bad), num_workers=2, resume=True
        )

    with pytest.raises(ZeroDivisionError):
        write()
    bad.clear()
    write()
    assert read_columns(tmp_path / "a") == {"0": list(range(400))}


@pytest.mark.parametrize("kind", [list, iter])
@pytest.mark.parametrize("workers", [0, 2])
def test_transform_with_unseeded_rng_warns(tmp_path, kind, workers):
    for _ in range(2):
        generator = np.random.default_rng()
        noise = lambda n: generator.random()  # noqa: B023, E731
        with pytest.warns(UserWarning, match="its own random number generator"):
            assert (
                shardfeed.write(tmp_path / "a", kind(range(100)), transform=noise, num_workers=workers, resume=True)
                == 100
            )


def test_resume_detects_row_missing_from_iterable(tmp_path, monkeypatch):
    def rows():
        for n in map(int, (tmp_path / "lines").read_text().split()):
            fail_at(n)
            yield n

    (tmp_path / "lines").write_text(" ".join(map(str, range(400))))
    monkeypatch.setenv("FAIL_AT", "300")
    with pytest.raises(OSError, match="went away"):
        shardfeed.write(tmp_path / "a", rows(), resume=True)
    monkeypatch.delenv("FAIL_AT")
    (tmp_path / "lines").write_text(" ".join(str(n) for n in range(400) if n != 100))
    with pytest.raises(ValueError, match=CHANGED):
        shardfeed.write(tmp_path / "a", rows(), resume=True)


@pytest.mark.parametrize(
    "kind", [np.array, list, lambda values: pa.table({"x": values}), lambda values: [{"x": str(v)} for v in values]]
)
def test_multi_part_write_detects_single_changed_row(tmp_path, kind):
    values = list(range(20_000))
    shardfeed.write(tmp_path / "a", kind(values), part=(0, 2))
    with pytest.raises(ValueError, match="the source's data has changed"):
        shardfeed.write(tmp_path / "a", kind([*values[:101], -1, *values[102:]]), part=(1, 2))
    assert shardfeed.write(tmp_path / "a", kind(values), part=(1, 2)) == 10_000


def test_concurrent_parts_with_different_transforms_raise(tmp_path):
    """Two parts of a write use different transforms, and both start before either has stored any rows."""
    first = (
        "import shardfeed, sys; "
        "shardfeed.write(sys.argv[1], range(2), transform=lambda n: 1, part=(0, 2), num_workers=0)"
    )

    def transform(n):
        if n == 1:
            subprocess.run([sys.executable, "-c", first, tmp_path / "a"], check=True)
        return 2

    with pytest.raises(ValueError, match=CHANGED):
        shardfeed.write(tmp_path / "a", range(2), transform=transform, part=(1, 2), num_workers=0)
    assert not (tmp_path / "a").exists()


def test_modified_file_with_same_size_and_mtime_is_detected(tmp_path):
    def part(number, last):
        with pa.ipc.new_file(str(tmp_path / "a.arrow"), pa.schema({"n": pa.int64()})) as file:
            file.write_table(pa.table({"n": [*range(299), last]}))
        os.utime(tmp_path / "a.arrow", (1, 1))
        shardfeed.write(tmp_path / "a", tmp_path / "a.arrow", part=(number, 2), num_workers=0)

    part(1, 0)
    with pytest.raises(ValueError, match=CHANGED):
        part(0, 1)
    with pytest.warns(UserWarning, match="replaced or touched") as caught:
        part(0, 0)
    assert len(caught) == 1


PROGRAM = """
import logging, os, random, re, sys, time, numpy, shardfeed
from tokenizers import Tokenizer, models

log = logging.getLogger(str(os.getpid()))
tokenizer = Tokenizer(models.WordLevel({f"w{n}": n for n in range(50)}, "w0"))
vocabulary = tokenizer.get_vocab()
STOP = {"a", "b", "c", "d"}
PATTERN = re.compile("w")
end = time.time()  # unrelated to Config.end, despite the name

class Config:
    end = 7
    started = time.time()

def transform(n):
    if n == 700 and sys.argv[2] == "fail":
        raise OSError
    log.debug("row")
    word = f"w{n % 50}"
    ids = [tokenizer.token_to_id(word), vocabulary[word]]
    return [*ids, word in STOP, len(PATTERN.findall(word)), Config.end, random.randrange(99)]

shardfeed._writing.probes._verify_segments = None  # so a changed fingerprint gives an error
shardfeed.write(sys.argv[1], range(1000), transform=transform, num_workers=2, resume=True)
"""


def test_unchanged_program_resumes_without_warnings(tmp_path):
    pytest.importorskip("tokenizers")
    program = "import shardfeed._writing.probes" + PROGRAM

    def run(name, mode):
        return subprocess.run(
            [sys.executable, "-Werror::UserWarning", "-c", program, tmp_path / name, mode],
            capture_output=True,
            text=True,
        )

    assert "OSError" in run("a", "fail").stderr
    assert [run(name, "go").stderr for name in ("a", "a", "whole")] == ["", "", ""]
    assert read_columns(tmp_path / "a") == read_columns(tmp_path / "whole")
