"""Check the options that users give, and translate them for the Go process.

reading.py has OPTIONS, the table of the options for reading files, which Dataset, Stream and Loader share. Each entry
checks a value and returns fields of Go's pipeline.Config: max_length=512 becomes {"MaxLength": 512}. Python checks
only types and ranges. Go checks how the options fit each other and the data. images.py has the public class Images,
checks.py the checks of single values, and hints.py the options' types for editors.
"""
