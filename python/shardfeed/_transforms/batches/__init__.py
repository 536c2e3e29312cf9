"""Build the batches of a Loader or of write().

Start with builder.py, which batch_spec.py configures. It reads rows (row_reader.py and held_rows.py), transforms them
(calling.py and native_columns.py), and replaces those that fail (bad_rows.py).
"""
