"""Describe what is to be read: the public Dataset and Stream, and the Source of a Loader.

Python keeps only a description of the data. The reader process, written in Go, lists the files, and selects, mixes
and packs their rows. The description is a tree. A leaf is a Files object (files.py), which has a path and its reading
options, or a Streamed (streamed.py), which adds the transform of a Stream. An inner node is an Operation
(operations.py). For example,

    mix([Dataset("web").pack(4096), Dataset("code").pack(4096)], [3, 1])

is an Operation "mix" over two Operations "pack", each over one Files. The method request turns the tree into the fields
of Go's feed.Request. Go answers with a snapshot of each leaf's files, and Files.remember keeps it. Later requests
send it back, so a pickled Dataset or a restarted Go process reads the same files, or fails if one has changed.

Dataset (dataset.py) wraps a tree whose rows are counted. It opens the tree in a Go process that all Datasets share
(_feed/tables.py), and dataset[i] is a call to that process. Stream (stream.py) wraps a tree with at least one Streamed
leaf. It only has Go list the files and check the options. A Loader uses neither for reading: it sends the tree to its
own Go process. A datasets.Dataset becomes a tree over its own Arrow files, or over a copy in the cache
(huggingface.py, huggingface_selection.py).

A Loader builds a Source (source.py) from its arguments. The Source decides whether Go or a custom map-style Dataset
reads the rows, whether any Python code has to run for a batch, and which function of _batches/collate.py collates
the rows.

With skip_bad, a row that cannot be read is replaced by a good one. Two rules keep that safe. First, a row is skipped
only if the row itself caused the exception, as opposed to a memory or network failure (blame.py). Second, the
replacement must be a row that the loader may read anyway, so that validation rows never leak into training.
bad_rows.py represents these sets of allowed rows, and holdout.py applies them to a Dataset inside a Subset.

These classes are pickled in checkpoints, so they keep their module, class and attribute names: see _pickles.py.
"""
