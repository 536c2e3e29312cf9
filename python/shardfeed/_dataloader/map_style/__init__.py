"""Iterate over a map-style Dataset, and resume by replaying its sampler.

Start with map_iteration.py, and then map_resume.py. Within _dataloader, this package may import every subpackage
except iterable.
"""
