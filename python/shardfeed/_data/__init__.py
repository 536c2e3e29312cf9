"""Describe what is to be read.

files names a path with its options, and operations combines such paths. dataset has the public class Dataset
for both. streamed adds a transform to a path, and stream has the public class Stream for that.
huggingface and selected find the files of a datasets.Dataset. source joins any data with the user's code.
bad_rows has the rules of skip_bad, and blame tells whether an exception is a row's fault.
holdout applies a loader's sampler and Subsets to the rows that dataset[i] replaces.
"""
