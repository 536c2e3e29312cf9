"""Write the data sets that index_test.go indexes: data.py FOLDER. testdata/record runs it in a release's tree."""

import json
import pathlib
import shutil
import sys
import wave
import zipfile

import numpy
import pandas
import pyarrow as pa
import pyarrow.parquet as pq

FORMATS = pathlib.Path("internal/storage/format/testdata")
OUT = pathlib.Path(sys.argv[1])


def path(name):
    (OUT / name).parent.mkdir(parents=True, exist_ok=True)
    return OUT / name


def lines(name, rows):
    path(name).write_text("".join((row if isinstance(row, str) else json.dumps(row)) + "\n" for row in rows))


for name in "idx", "images", "npy", "tfrecord", "webdataset":
    shutil.copytree(FORMATS / name, path(name))
shutil.copytree(FORMATS / "described/jsonl", path("described"))
shutil.copytree(FORMATS / "mds/plain", path("mds"))
for name in "arrays.npz", "table.parquet", "table.feather":
    shutil.copy(FORMATS / name, path(name))
for extension in "bin", "idx":
    shutil.copy(FORMATS / f"tokens/megatron.{extension}", path(f"megatron/text.{extension}"))

with zipfile.ZipFile(path("images.zip"), "w") as archive:
    for name in "cat/b.png", "dog/d.png", "dog/e.gif":
        archive.writestr(zipfile.ZipInfo(name), (OUT / "images" / name).read_bytes())

for i in range(4):
    with wave.open(str(path(f"audio/{'yes' if i % 2 else 'no'}/{i}.wav")), "wb") as clip:
        clip.setparams((1, 2, 8000, 0, "NONE", ""))
        clip.writeframes(bytes(range(i, i + 20)))
    path(f"video/{i}.mp4").write_bytes(b"\0\0\0\x10ftypisom\0\0\0" + bytes([i]))

table = pa.table(
    {"id": range(9), "point": [{"x": i / 2, "y": -i} for i in range(9)], "words": [["a"] * (i % 3) for i in range(9)]}
)
with pa.ipc.new_file(path("table.arrow"), table.schema) as writer:
    writer.write_table(table, 4)

for i, unit in enumerate(["s", "ms"]):
    times = {"at": pa.array([10**9 + i, 10**9 + 7], pa.timestamp(unit)), "took": pa.array([i, 5], pa.duration(unit))}
    pq.write_table(pa.table(times), path(f"times/{i}.parquet"))
pandas.DataFrame({"at": pandas.to_datetime([0], unit="us"), "took": pandas.to_timedelta([3], unit="us")}).to_parquet(
    path("times/2.parquet")
)

for year, shop in (2020, "7"), (2021, "north"):
    frame = pandas.DataFrame({"sold": [year, 1, 2]}, index=[5, 3, 8])
    frame.to_parquet(path(f"hive/year={year}/shop={shop}/0.parquet"))

lines(
    "card/README.md",
    ["---", "configs:", "- config_name: small", "  data_files:", "  - split: test", "    path: b.jsonl", "---"],
)
lines("card/a.jsonl", [{"n": 1}])
lines("card/b.jsonl", [{"n": 2}, {"n": 3}])

lines("people/0.csv", ["city,zip,age", "Oslo,0150,31", "Bern,3001,"])
lines("people/1.csv", ["city,zip,age", ",0001,2.5", "Graz,8010,40"])
lines("differ/0.csv", ["a,b", "1,x", "2,y"])
lines("differ/1.csv", ["b,a,c", "z,3,0.5"])
lines("spark/part-00000-0b8f2c1e-7d44-4c7a-9a55-3e1f6d2b9c10-c000.csv", ["ash,tree", "elm,tree"])
lines("spark/part-00001-0b8f2c1e-7d44-4c7a-9a55-3e1f6d2b9c10-c000.csv", ["ivy,vine", "oak,tree"])
lines("headless/part-00000.csv", [f"{i},{i / 4},name{i}" for i in range(3, 30)])
lines("headless/part-00001.csv", [f"{i},{i / 4},name{i}" for i in range(30, 50)])
lines("settings.csv", ["A title", "a!b", "1!x,y", "2!z"])

lines("nested.json", [{"result": {"rows": [{"n": 1}, {"n": 2}], "others": [{"n": 3}]}}])
lines("frame.json", [{"0": {"a": 1, "b": 2}, "1": {"a": 3, "b": 4}, "2": {"a": 5, "b": 6}}])
lines("bad.jsonl", [{"n": 1}, "{broken", {"n": 2}])
lines("irregular/0.jsonl", [{"id": 1, "value": 5, "meta": {"tags": ["a"], "score": 0.5}}])
lines("irregular/1.jsonl", [{"id": 2**63 + 1, "value": {"a": 1}, "meta": {"tags": [], "score": None}}])
for part in range(2):  # each is longer than the tail that has a checksum of its own
    lines(
        f"documents/{part}.jsonl",
        [{"input_ids": list(range(i, i + 1 + i * i % 9))} for i in range(150 * part, 150 * part + 150)],
    )
lines("lines.txt", ["The first line.", "", "The third line, with a comma."])

numpy.save(path("flat.npy"), numpy.arange(30, dtype="uint16"))
numpy.array([9, 1, 2, 3, 9, 4, 5, 9, 6], "<u2").tofile(path("marked/0.bin"))
numpy.array([7, 7, 9, 8, 8, 9], "<u2").tofile(path("marked/1.bin"))
numpy.array([9, 3, 3, 9, 2], "<u2").tofile(path("marked/2.bin"))
