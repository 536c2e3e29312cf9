"""Each test makes a common beginner's mistake, then checks that the fix in the error message works."""

import json
import os
import re
import subprocess
import sys

import pytest

from shardfeed import Dataset, Loader, Stream, _command, concat, write

# Root must drop these capabilities for file permissions to be enforced.
AS_USER = ["setpriv", "--bounding-set=-dac_override,-dac_read_search"] if os.geteuid() == 0 else []


@pytest.fixture
def data(tmp_path, monkeypatch):
    """Return a directory with two JSON Lines files of ten rows each."""
    monkeypatch.chdir(tmp_path)
    monkeypatch.setenv("SHARDFEED_CACHE", str(tmp_path / "cache"))
    folder = tmp_path / "data"
    folder.mkdir()
    for first in 0, 10:
        (folder / f"{first}.jsonl").write_text("".join(f'{{"text": "{first + i}"}}\n' for i in range(10)))
    return folder


def error_message(kind, function, *arguments, **keywords):
    """Call function, assert that it raises an exception of type `kind`, and return the message."""
    with pytest.raises(kind) as caught:
        function(*arguments, **keywords)
    return str(caught.value)


def make_loader(data, **options):
    return Loader(data, 2, as_="numpy", **options)


def count_rows_unprivileged():
    """Count the rows in ./data in a subprocess that is subject to file permissions, and return its output."""
    command = [*AS_USER, sys.executable, "-c", "import shardfeed; print(len(list(shardfeed.Dataset('data'))))"]
    return subprocess.run(command, stdout=subprocess.PIPE, stderr=subprocess.STDOUT, text=True).stdout.strip()


@pytest.mark.parametrize("resume", [False, True])
def test_swapped_write_arguments_error_shows_correct_order(data, resume):
    text = error_message(FileExistsError, write, data, "tokens", resume=resume)
    assert "tokens" in text and "write(output, source)" in text and "remove" not in text.lower()
    assert write("tokens", data) == 20


@pytest.mark.parametrize("resume", [False, True])
def test_writing_over_the_source_suggests_another_output(data, resume):
    write("first", data, resume=resume)
    text = error_message((FileExistsError, ValueError), write, "first", "first", resume=resume)
    assert re.search("(choose|specify) a different", text) and "remove" not in text.lower()
    assert write("second", "first", resume=resume) == 20


@pytest.mark.parametrize(
    "kind, wrong, right, value",
    [
        (Loader, "batchsize", "batch_size", 4),
        (Loader, "shufle", "shuffle", True),
        (Loader, "workers", "num_workers", 1),
        (Loader, "copyfiles", "copy_files", False),
        (Dataset, "colums", "columns", ["text"]),
        (Dataset, "time_out", "timeout", 60),
        (Stream, "lenght", "length", 8),
    ],
)
def test_misspelled_argument_error_suggests_correct_name(data, kind, wrong, right, value):
    others = {"as_": "numpy"} if kind is Loader else {}
    assert error_message(TypeError, kind, data, **{wrong: value}, **others).endswith(
        f"{wrong!r}. Did you mean {right!r}?"
    )
    kind(data, **{right: value}, **others)


def test_unknown_argument_error_lists_valid_arguments(data):
    assert re.search(
        "Valid arguments are: accumulation, .*batch_size, .*split", error_message(TypeError, make_loader, data, xyz=1)
    )


def test_error_for_list_of_files_suggests_glob_or_concat(data):
    paths = sorted(data.iterdir())
    assert re.search(r"a glob pattern .* shardfeed.concat\(paths\)", error_message(TypeError, Dataset, paths))
    assert list(Dataset("data/*.jsonl")) == list(concat(paths)) == [{"text": str(i)} for i in range(20)]


def test_three_way_split_error_suggests_working_code(data):
    names = {"dataset": Dataset(data)}
    exec(error_message(TypeError, names["dataset"].split, [0.8, 0.1, 0.1]).partition("split() twice: ")[2], names)
    assert [len(names[part]) for part in ("train", "val", "test")] == [16, 2, 2]


@pytest.mark.parametrize("order", ["shuffled", "torch", "interleaved", "streaming:1"])
def test_resume_fails_until_missing_file_is_restored(data, order):
    loader = make_loader(data, order=order)
    batches = iter(loader)
    next(batches)
    state = loader.state_dict()
    rest = [batch["text"] for batch in batches]
    os.rename(data / "10.jsonl", "moved")
    message = error_message(ValueError, make_loader(data, order=order).load_state_dict, state)
    assert "the number of files is 1 instead of 2" in message and "restore the original files" in message
    os.rename("moved", data / "10.jsonl")
    resumed = make_loader(data, order=order)
    resumed.load_state_dict(state)
    assert [batch["text"] for batch in resumed] == rest


def test_loading_whole_checkpoint_suggests_the_right_key(data):
    loader = make_loader(data)
    checkpoint = {"model": {}, "epoch": 3, "rows": {**loader.state_dict(), "batch": 4}}
    assert "Pass checkpoint['rows']" in error_message(ValueError, loader.load_state_dict, checkpoint)
    assert "with the keys ['model']" in error_message(ValueError, loader.load_state_dict, {"model": {}})
    loader.load_state_dict(checkpoint["rows"])
    assert len(list(loader)) == 6


def test_loader_rejects_state_saved_by_dataloader(data):
    pytest.importorskip("torch")
    from shardfeed import DataLoader

    state = DataLoader(range(4)).state_dict()
    assert "Load it into a shardfeed.DataLoader" in error_message(ValueError, make_loader(data).load_state_dict, state)
    DataLoader(range(4)).load_state_dict(state)


def transform_with_loader(data, transform):
    return next(iter(make_loader(data, transform=transform, num_workers=1)))


def transform_with_stream(data, transform, **options):
    return next(iter(make_loader(Stream(data, transform, **options), num_workers=1)))


def transform_with_write(data, transform, **options):
    write("out", data, transform=transform, num_workers=0, **options)
    return next(iter(make_loader("out")))


@pytest.mark.parametrize("run", [transform_with_stream, transform_with_write])
@pytest.mark.parametrize(
    "wrong", [lambda batch: batch["text"], lambda batch: batch.keys(), lambda batch: dict(**batch)]
)
def test_hugging_face_style_batch_transform_error_has_hint(data, run, wrong):
    assert 'use [row["text"] for row in rows]' in error_message(
        (TypeError, AttributeError), run, data, wrong, batched=True
    )
    assert run(data, lambda rows: [{"n": int(row["text"])} for row in rows], batched=True)["n"].shape == (2,)


@pytest.mark.parametrize("run", [transform_with_loader, transform_with_stream, transform_with_write])
def test_compose_applied_to_row_suggests_column_transform(data, run):
    transforms = pytest.importorskip("torchvision.transforms")
    write("photos", [{"photo": pytest.importorskip("PIL.Image").new("RGB", (8, 8))}] * 4)
    function = transforms.Compose([transforms.Resize(4), transforms.ToTensor()])
    advice = re.search(
        r"pass transform=(.*)\. For a Stream, pass transform=(.*\})\.",
        error_message(TypeError, run, "photos", function),
    )
    transform = eval(advice[2 if run is transform_with_stream else 1], {"function": function})
    assert run("photos", transform)["photo"].shape == (2, 3, 4, 4)


@pytest.mark.parametrize("name, printed", [("lost+found", "^20$"), ("more", "more/: permission denied")])
def test_unreadable_directory_fails_except_lost_and_found(data, name, printed):
    (data / name).mkdir(mode=0)
    output = count_rows_unprivileged()
    (data / name).rmdir()
    assert re.search(printed, output)


def test_read_only_cache_entry_error_suggests_chmod(data, tmp_path):
    assert count_rows_unprivileged() == "20"
    (entry,) = {chunk.parent for chunk in tmp_path.glob("cache/*/00000*")}
    next(entry.glob("00000*")).rename("evicted")
    entry.chmod(0o555)
    advice = re.search("`(chmod .*)` and to use umask 002", count_rows_unprivileged())
    subprocess.run(advice[1].replace("g+", "u+").split(), check=True)  # in this test, the user owns the directory
    assert count_rows_unprivileged() == "20"


def test_doctor_command_reports_unwritable_cache_directory(tmp_path, monkeypatch):
    def run_cache_location_check(cache):
        monkeypatch.setenv("SHARDFEED_CACHE", str(cache))
        lines = subprocess.check_output([*AS_USER, _command.path(), "doctor", "--json"]).splitlines()
        return next(check for check in map(json.loads, lines) if check["check"] == "location")

    (tmp_path / "home").mkdir(mode=0o555)
    for cache in "home", "home/a/b":
        check = run_cache_location_check(tmp_path / cache)
        assert check["status"] == "missing" and "set SHARDFEED_CACHE" in check["found"]
    assert run_cache_location_check(tmp_path / "other/cache")["status"] == "ok"
    assert os.listdir(tmp_path) == ["home"]


@pytest.mark.parametrize(
    "variable", ["SHARDFEED_CACHE", "XDG_CACHE_HOME"] if sys.platform == "linux" else ["SHARDFEED_CACHE"]
)
def test_tilde_in_cache_path_is_expanded(data, tmp_path, monkeypatch, variable):
    monkeypatch.delenv("SHARDFEED_CACHE")
    monkeypatch.setenv("HOME", str(tmp_path / "home"))
    monkeypatch.setenv(variable, "~/mine")
    assert len(Dataset(data)) == 20
    assert os.listdir("home/mine") and not os.path.exists("~")
