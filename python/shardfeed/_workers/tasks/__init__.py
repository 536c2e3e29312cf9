"""Support the code that runs a task in a worker.

context.py defines the interface between that code and the worker. skipping.py has the rules for bad rows, and
row_names.py describes rows in messages.
"""
