"""The version number shared by shardfeed's Go module, command and Python package.

Change it together with internal/release/version.go. A Go test checks that the two agree.
"""

__version__ = "0.14.0"
