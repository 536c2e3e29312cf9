"""The version number shared by shardfeed's Go module, command and Python package.

The command embeds this file and python/version.go parses the last line, so do not change that line's format.
"""

__version__ = "0.13.0"
