"""Writes ragged.arrow, columns of every kind of variable length, by pyarrow 26.0.1.

Row i of a column has i*i % 7 items, item k of it the value 10*i + k.
"""
import pyarrow as pa

ROWS = range(40)
numbers = [[10 * i + k for k in range(i * i % 7)] for i in ROWS]
pairs = [[[v, -v] for v in row] for row in numbers]
text = [bytes(97 + v % 26 for v in row) for row in numbers]
types = {
    "list": (numbers, pa.list_(pa.int32())),
    "large_list": (numbers, pa.large_list(pa.float64())),
    "pairs": (pairs, pa.list_(pa.list_(pa.float32(), 2))),
    "binary": (text, pa.binary()),
    "large_binary": (text, pa.large_binary()),
    "utf8": ([t.decode() for t in text], pa.utf8()),
    "large_utf8": ([t.decode() for t in text], pa.large_utf8()),
}
table = pa.table({name: pa.array(values, typ) for name, (values, typ) in types.items()})
with pa.ipc.new_file("ragged.arrow", table.schema) as out:
    out.write_table(table.slice(0, 15), max_chunksize=6)
    out.write_batch(pa.record_batch([[]] * len(types), schema=table.schema))  # no rows
    out.write_table(table.slice(15))  # a slice: its arrays begin within their buffers
