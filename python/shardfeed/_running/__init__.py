"""The parts that Loader and DataLoader both need while they run.

ranks.py      finds this process's rank and the world size
meshes.py     reads those from a DeviceMesh
gathering.py  collects a value from every rank
samplers.py   inspects custom samplers
lifetime.py   lets any thread close a loader
stats.py      measures where the time goes, for stats()
"""
