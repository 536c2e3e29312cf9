"""Detect state in the user's code that would make a batch depend on its worker.

epochs.py detects changes between epochs that workers miss. stateful.py detects a transform that changes its own
variables, by comparing the fingerprints from variables.py.
"""
