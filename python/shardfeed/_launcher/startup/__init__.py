"""The folder that the launcher puts on PYTHONPATH. Any other module here could hide one of the program's."""
