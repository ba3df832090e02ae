"""Decodes untrusted videos and images in a sandboxed process without network, file access or credentials.

The caller reads the file and sends its bytes; the process returns frames and audio samples, or a rejection.
"""
