"""Call the user's Datasets, transforms and collators for Loader, Stream and write.

This code runs in the worker processes of _workers, or in the training process if there are no workers.
builder.py builds one batch of a Loader, and jobs.py runs the transform of a Stream.
"""
