"""Steps and batches, whoever reads their rows.

A step names the rows of a batch. collate joins rows into a batch, and device moves it to pinned memory or a GPU.
"""
