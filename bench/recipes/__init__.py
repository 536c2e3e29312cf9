"""Measures whole recipes in a Python loop, beside other loaders. Run it with `shardfeed bench --recipes`.

The modules import torch and the peers inside functions: a peer may be missing, and
spawned processes should import only what they use.
"""
