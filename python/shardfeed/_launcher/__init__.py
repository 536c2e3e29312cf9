"""Run an unchanged program with shardfeed's iterator in every DataLoader.

command.py puts the folder startup/ on PYTHONPATH, and replaces its process by the program. So the program
and all its children run startup/sitecustomize.py, which calls patching.py.
"""

from .command import main

__all__ = ["main"]
