"""Check the options that users give, and translate them for the Go process.

checks has the checks of single values, reading the table of options for files, and images the class Images.
hints has their types, and oldest the supported versions of other libraries.
"""
