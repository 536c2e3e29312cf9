"""Run the user's Dataset, transforms and collators in worker processes. Loader and DataLoader share them.

A task goes from pool through channel to process, which has a seat for the loader's work. A Loader's work is
recipe, which seeds and reads each sample. stack joins them. The batch returns through shared, and an exception
through errors. epochs and generators warn of two mistakes in the user's code, which reach finds.
signals keeps a scheduler from ending a worker, and main_module tells whether one can start without a fork.

The transforms of Streams have workers of their own, whose work is jobs. draws tells whether rows need seeds.
tokens converts the results for pack, and pickled all others.

memory notices a transform that remembers rows, by calling it again in a trial. stream_trials does that for Streams.
"""
