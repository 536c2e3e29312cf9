"""Detect state in the user's code that would make a batch depend on which worker builds it.

epochs.py     detects changes between epochs that never reach the workers
stateful.py   detects a transform that modifies its own variables
variables.py  finds and fingerprints those variables
"""
