"""Convert a Stream transform's output rows to the columns that Go packs into sequences. Start with tokens.py.

tokens.py         validates each row, and appends its values to the columns
column_choice.py  detects which columns have one value per token
token_column.py   accumulates a per-token column, such as input_ids
kept.py           accumulates a per-document column that is listed in pack(keep=...), such as pixel_values
"""
