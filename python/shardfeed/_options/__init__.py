"""Validate the user's options, and translate them for the reader process (the Go child process).

reading.py defines OPTIONS, the table of file reading options that Dataset, Stream and Loader share. Each entry
validates a value and returns fields of Go's pipeline.Config: max_length=512 becomes {"MaxLength": 512}. Python checks
only types and ranges. Go checks that the options are compatible with each other and with the data.

images.py defines the public class Images, checks.py validates individual values, and hints.py declares the option types
for editors. request.py declares the fields that the reader process accepts.
"""
