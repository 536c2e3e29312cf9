"""Track a loader's position across iterations, and decide whether a saved state can resume.

Start with position.py, which implements state_dict and load_state_dict. Within _dataloader, this package may import
state and seeding.
"""
