"""Runtime support for flows and commands: settings, environment, progress, retries, the dataset lock, and servers.

Importing it loads neither Prefect nor rich, so that a command can set their environment first.
"""

from pipelines.runtime.safeguards import install_safeguards

# On import, because a Prefect worker or a user's program runs a flow without the command line.
install_safeguards()
