"""Resume a write that v0.2.0 or v0.3.0 left unfinished (job version 1). New writes never use this package.

Such a write keeps its old column types. Python encodes each value, also if the transform hasn't changed it: times,
decimals and dicts become flat columns with an exact one beside them (columns.py), and column_types.py restores the
source's types as far as it can. Arrow data without a transform goes to Go in a format of its own (arrow.py).

The write has stored hashes of some blocks, and compares them at a resume. So the bytes that blocks.py makes of the
same rows must never change. Go's side is in the files released_*.go of package writing.
"""
