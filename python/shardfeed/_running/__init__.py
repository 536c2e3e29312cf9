"""The parts that Loader and DataLoader both need while they run.

ranks.py      finds this process's rank and the world size
detection.py  asks the frameworks for those
meshes.py     reads them from a DeviceMesh
launchers.py  reads what srun, mpirun and torchrun say about this machine
release.py    identifies this machine's Python version and build of shardfeed
gathering.py  collects a value from every rank
samplers.py   inspects custom samplers
numbered/     yields batches by their number, for batches()
loops.py      tells evaluations from the training loop, and notices a limit on its steps
save_check.py checks a saved state against what training does next
cycles.py     finds an itertools.cycle around a loader
lifetime.py   lets any thread close a loader
stats.py      measures where the time goes, for stats()
diagnosis.py  turns those measurements into advice
"""
