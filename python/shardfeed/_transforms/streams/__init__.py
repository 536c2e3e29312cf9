"""Run the transform of a Stream.

Start with jobs.py, which stream_worker.py runs in each worker. It calls the transform (attempt.py), checks whether that
used random numbers (draws.py), and pickles rows that are not packed (pickled.py). stream_trials.py detects the output
columns in a throwaway process (trial.py and spawning.py).
"""
