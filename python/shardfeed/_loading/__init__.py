"""The class Loader, and what it is made of.

loader takes steps from reader, which keeps the Go process, or from the user's sampler. If the user's code
makes the batches, runner has the workers run it. position has the iterator state, states joins those of all
ranks, and ranks finds the rank. For a Stream, transforming runs its transform, and bookmarks keeps its bookmarks.
"""
