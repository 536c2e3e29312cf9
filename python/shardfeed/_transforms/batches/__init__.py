"""Build batches for a Loader or for write(). Start with builder.py.

builder.py         reads, seeds, transforms and collates the samples of one batch
batch_spec.py      configures the builder, and initializes a worker
row_reader.py      reads rows from the user's Dataset or from the reader process
held_rows.py       decodes the rows that the reader process retains for write()
calling.py         calls the transform, preserving the stored types of unchanged values
native_columns.py  runs torchvision transforms in Go
bad_rows.py        replaces or drops the rows that fail to load
"""
