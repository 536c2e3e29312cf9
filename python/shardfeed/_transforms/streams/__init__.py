"""Run a Stream's transform on "jobs", which are chunks of rows from the reader process. Start with jobs.py.

jobs.py           runs a job, and builds the reply
stream_worker.py  initializes a worker, and runs its job loop
attempt.py        calls the transform on a job's rows, and collects the output and errors
draws.py          detects whether the transform uses random numbers, and therefore needs seeding
pickled.py        pickles and checksums the output rows, if the Stream doesn't use sequence packing
stream_trials.py  detects the output columns with a trial run of the transform
trial.py          provides the throwaway process for that run
spawning.py       starts that process on systems where fork isn't safe
"""
