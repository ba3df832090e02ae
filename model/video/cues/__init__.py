"""The sources of evidence for the foreground. Each maps the inputs in its signature to masks, and changes none."""
