"""Read with pyarrow what TestConvertOutputIsReadableFromPython has converted. Run: python convert.py DIR"""
import glob, importlib.util, io, json, pathlib, sys
import pyarrow as pa

out, here = pathlib.Path(sys.argv[1]), pathlib.Path(__file__).parent


def read(name):
    tables = [pa.ipc.open_file(f).read_all() for f in sorted(glob.glob(f"{out / name}/*.arrow"))]
    table = pa.concat_tables(tables)
    table.validate(full=True)
    return table


got = read("convert").to_pylist()
want = [json.loads(line) for line in open(here / "convert.jsonl", encoding="utf-8")]
assert got == want, f"{got}\n{want}"

saved = here / "../../../internal/storage/testdata/huggingface/images"
want = pa.concat_tables([pa.ipc.open_stream(f).read_all() for f in sorted(glob.glob(f"{saved}/*.arrow"))])
got = read("images")
assert [x["bytes"] for x in got["image"].to_pylist()] == [x["bytes"] for x in want["image"].to_pylist()]
assert got["label"].to_pylist() == want["label"].to_pylist()
features = json.loads(got.schema.metadata[b"huggingface"])["info"]["features"]
assert features["label"]["names"] == ["cat", "dog", "owl"], features
assert features["image"] == {"_type": "Image"}, features

if importlib.util.find_spec("datasets"):
    import datasets

    rows = datasets.load_dataset("arrow", data_files=f"{out / 'images'}/*.arrow", split="train", cache_dir=out / "cache")
    assert rows.features["label"].names == ["cat", "dog", "owl"]
    assert rows[3]["image"].size[0] > 0
