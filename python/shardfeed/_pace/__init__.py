"""Tune the number of Python workers and their prefetch depth, and explain why training waits for data.

This package mirrors Go's internal/waiting/pace, whose package comment explains the algorithm. A Python version is
needed because a DataLoader has no reader process.

usage.py      measures the Cost of each batch, in the process that builds it
pacer.py      turns the recorded times into a number of workers and a prefetch depth, without reading a clock itself
trials.py     judges whether added workers have helped
memory.py     measures the memory of a worker, and the free memory
budget.py     keeps the workers within their memory limit
footprint.py  reports the workers' memory, with advice
meter.py      separates the recent steps from startup and from the gaps between epochs
advice.py     turns the measurements into the advice of stats()
"""
