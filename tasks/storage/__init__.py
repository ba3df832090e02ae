"""File access by URI: on the local disk, on S3, or through any other fsspec driver.

Writes are atomic, and errors name the location and what to do about it.
"""
