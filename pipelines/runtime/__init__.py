"""Runtime support for flows and commands: settings, environment, progress, retries, the dataset lock, and servers.

Importing it loads neither Prefect nor rich, so that a command can set their environment first.
"""

from pipelines.runtime.secrets import guard_secrets
from pipelines.runtime.temporary_server import guard_temporary_server

# On import, because a Prefect worker or a user's program runs a flow without the command line.
guard_secrets()
guard_temporary_server()
