"""Convert the output rows of a Stream's transform to the columns that Go packs into sequences.

Start with tokens.py. It selects the per-token columns (column_choice.py), and collects them (token_column.py) along
with the columns in pack's `keep` option (kept.py).
"""
