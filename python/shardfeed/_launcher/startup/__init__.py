"""The folder that python -m shardfeed puts on PYTHONPATH. Any other module here could hide one of the program's."""
