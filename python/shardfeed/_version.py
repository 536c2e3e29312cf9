"""The version of shardfeed: of the Go module, the command and this package.

The command embeds this file, and python/version.go reads the last line, so keep its form.
"""

__version__ = "0.9.0"
