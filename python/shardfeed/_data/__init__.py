"""Describe the data to read: the public Dataset and Stream classes, and a Loader's Source.

Python keeps only a description of the data. The reader process, written in Go, lists the files, and selects, mixes
and packs their rows. The description is a tree. A leaf is a Files object (files.py), which holds a path and its
reading options, or a Streamed object (streamed.py), which adds a Stream's transform. An inner node is an Operation
(operations.py). For example,

    mix([Dataset("web").pack(4096), Dataset("code").pack(4096)], [3, 1])

is a "mix" Operation over two "pack" Operations, each over one Files object. The request method converts the tree
to the fields of Go's feed.Request. Go responds with a snapshot for each leaf, which identifies the files that it
found, and Files.remember stores it. Later requests include the snapshot, so a pickled Dataset or a restarted
reader process reads the same files, or fails if a file has changed.

Dataset (dataset.py) wraps a tree whose rows are counted. It opens the tree in a reader process that all Datasets
share (_feed/tables.py), and dataset[i] is a call to that process. Stream (stream.py) wraps a tree with at least
one Streamed leaf. It only asks Go to list the files and validate the options. A Loader uses neither class for
reading: it sends the tree to a dedicated reader process. A Hugging Face dataset becomes a tree over its original
Arrow files, or over a copy in the cache (huggingface.py, huggingface_selection.py).

A Loader builds a Source (source.py) from its arguments. The Source decides whether Go or a custom map-style
Dataset reads the rows, whether any Python code has to run for a batch, and which function in _batches/collate.py
collates the rows.

With skip_bad, a bad (unreadable) row is replaced by a good one. Two rules keep that safe. First, a row is skipped
only if the row itself caused the exception, as opposed to a memory or network failure (blame.py). Second, the
replacement must be a row that the loader may read anyway, so that validation rows never leak into training.
bad_rows.py represents these sets of allowed rows, and holdout.py applies them to a Dataset inside a Subset.

These classes are pickled in checkpoints, so their module, class and attribute names must not change: see
_pickles.py.
"""
