"""Tests for the errors and warnings that a Stream reports when files are missing or have different columns."""

import json
import threading
import warnings
from functools import partial
from http.server import SimpleHTTPRequestHandler, ThreadingHTTPServer

import pytest

from shardfeed import Stream
from stream_data import flat, load, make_rank_loaders, take, take_global_batches, write_files


def write_jsonl_files(folder, *files):
    for number, rows in enumerate(files):
        (folder / f"{number}.jsonl").write_text("".join(json.dumps(row) + "\n" for row in rows))


def read_first_rows(stream, count, **options):
    return next(iter(load(stream, count, shuffle=False, collate_rows=list, **options)))


@pytest.fixture
def heard():
    with warnings.catch_warnings(record=True) as caught:
        warnings.simplefilter("always", UserWarning)
        yield lambda: [str(each.message) for each in caught if issubclass(each.category, UserWarning)]


@pytest.fixture
def url(tmp_path):
    class QuietHandler(SimpleHTTPRequestHandler):
        def log_message(self, *arguments):
            pass

    with ThreadingHTTPServer(("127.0.0.1", 0), partial(QuietHandler, directory=tmp_path)) as server:
        server.handle_error = lambda *_: None  # closing a lane drops its connection, which is expected
        threading.Thread(target=server.serve_forever, args=[0.01]).start()
        yield f"http://127.0.0.1:{server.server_port}"
        server.shutdown()


def test_file_deleted_before_loader_creation_needs_skip_bad(tmp_path, heard, capfd):
    write_files(tmp_path, 0, [10] * 8)
    strict, lenient = (Stream(tmp_path, lanes=2, skip_bad=limit) for limit in (0, 1))
    early = make_rank_loaders(lenient, 2)
    (tmp_path / "part-5.jsonl.gz").unlink()
    with pytest.raises(OSError, match="part-5.jsonl.gz is missing.*Stream.*skip_bad"):
        load(strict)
    seen = take_global_batches(make_rank_loaders(lenient, 2), 30)
    assert seen == take_global_batches(early, 30)
    assert set(flat(seen)) == set(range(80)) - set(range(50, 60))
    (warning,) = heard()
    assert "part-5.jsonl.gz" in warning
    assert "skipping" not in capfd.readouterr().err.lower()


def test_missing_url_needs_skip_bad(tmp_path, url, heard, capfd):
    write_files(tmp_path, 0, [10] * 4)
    path = url + "/part-{0..3}.jsonl.gz"
    before = load(Stream(path, lanes=1))
    take(before, 1)
    state = before.state_dict()
    (tmp_path / "part-2.jsonl.gz").unlink()
    with pytest.raises(FileNotFoundError, match="part-2.jsonl.gz"):
        Stream(path)
    left = set(range(40)) - set(range(20, 30))
    assert set(flat(take(load(Stream(path, lanes=1, skip_bad=1)), 5))) == left
    (warning,) = heard()
    assert "part-2.jsonl.gz" in warning
    resumed = load(Stream(path, lanes=1, skip_bad=1))
    resumed.load_state_dict(state)
    assert set(flat(take(resumed, 20))) >= left
    assert "skipping" not in capfd.readouterr().err.lower()


def test_a_bad_first_row_is_reported_once(tmp_path, heard, capfd):
    (tmp_path / "0.jsonl").write_text('{"id":\n{"id": 1}\n')
    assert take(load(Stream(tmp_path, skip_bad=1), 2), 2) == [[1, 1], [1, 1]]
    assert capfd.readouterr().err.count("0.jsonl") == 1
    assert heard() == []


@pytest.mark.parametrize("transform", [None, dict])
@pytest.mark.parametrize("value", [{"x": [1, {"y": None}]}, [1, 2], [{"x": "a"}]])
def test_nested_column_in_later_file_needs_json_type_or_transform(tmp_path, heard, transform, value):
    late = [{"id": 1}, {"id": 2, "rare": value}]
    write_jsonl_files(tmp_path, [{"id": 0}], late, late)
    assert read_first_rows(Stream(tmp_path), 5)[2] == {"id": 2}
    (warning,) = heard()
    assert "json for objects and lists" in warning
    assert read_first_rows(Stream(tmp_path, dict), 5)[2] == late[1]
    for columns in None, ["id", "rare"]:
        rows = read_first_rows(Stream(tmp_path, transform, columns=columns, types={"rare": "json"}), 3)
        assert [row["rare"] for row in rows] == [None, None, value]
    assert len(heard()) == 1


def test_batching_optional_json_column_needs_fill(tmp_path):
    write_jsonl_files(tmp_path, [{"id": 0}], [{"id": 1}, {"id": 2, "rare": {"x": 1}}])
    with pytest.warns(UserWarning, match="json for objects and lists"):
        assert take(load(Stream(tmp_path), 3, shuffle=False), 1) == [[0, 1, 2]]
    with pytest.raises(ValueError, match="a single fill value"):
        take(load(Stream(tmp_path, types={"rare": "json"})), 1)
    batch = next(iter(load(Stream(tmp_path, types={"rare": "json"}, fill=0), 3, shuffle=False)))
    assert list(batch["rare"]) == [None, None, {"x": 1}]


@pytest.mark.parametrize("transform, collate", [(None, None), (None, list), (dict, None)])
@pytest.mark.parametrize("later, columns", [({"id": 1, "body": 2}, None), ({"id": 1}, ["id", "x"])])
@pytest.mark.filterwarnings("ignore:.*different tables")
def test_different_schema_or_missing_selected_column_raises(tmp_path, transform, collate, later, columns):
    write_jsonl_files(tmp_path, [{"id": 0, "x": 1}] * 3, [later] * 3)
    with pytest.raises(ValueError, match="1.jsonl (has an unexpected|is missing) column"):
        take(load(Stream(tmp_path, transform, columns=columns), collate_rows=collate), 3)


def test_file_error_message_omits_worker_traceback(tmp_path):
    write_jsonl_files(tmp_path, [{"id": 0}], [{"body": 1}])
    with pytest.raises(ValueError, match="1.jsonl") as caught:
        read_first_rows(Stream(tmp_path), 4, num_workers=1)
    assert "traceback" not in str(caught.value).replace(str(tmp_path), "").lower()


def test_numbered_file_names_do_not_warn(tmp_path, heard):
    write_jsonl_files(tmp_path, *[[{"id": 0}]] * 12)
    take(load(Stream(tmp_path)), 1)
    assert heard() == []


def test_shuffling_image_class_folders_warns(tmp_path, heard):
    image = pytest.importorskip("PIL.Image").new("RGB", (4, 4))
    for name in "cat", "dog":
        (tmp_path / name).mkdir()
        image.save(tmp_path / name / "0.png")
    stream = Stream(tmp_path, image_size=4)
    take(load(stream, shuffle=False), 1, "label")
    assert heard() == []
    take(load(stream), 1, "label")
    (warning,) = heard()
    assert "few classes" in warning and "Dataset" in warning


def test_category_errors_mention_types_option(tmp_path):
    write_jsonl_files(tmp_path, [{"city": "Oslo"}, {"city": "Bern"}])
    with pytest.raises(ValueError, match="list them in types"):
        read_first_rows(Stream(tmp_path, types={"city": "category"}), 2)
    with pytest.raises(ValueError, match="add the category to types"):
        read_first_rows(Stream(tmp_path, types={"city": ["Oslo"]}), 2)
    assert read_first_rows(Stream(tmp_path, types={"city": ["Bern", "Oslo"]}), 2) == [{"city": 1}, {"city": 0}]
