"""The ``gwm`` command: checks that Python imports this project's packages, then runs the command line."""

from __future__ import annotations

import sys

from gwm.entry import (
    PackageClashError,
    UnsupportedSystemError,
    overwritten,
    require_own_packages,
    require_supported_system,
)


def main() -> None:
    """Run the command line; the entry point of the ``gwm`` script."""
    try:
        require_supported_system()
        require_own_packages()
        from pipelines.interrupt import interruptible

        with interruptible(deferred=True) as start_watchdog:
            from pipelines.cli import main as run

            run(start_watchdog)
    except (PackageClashError, UnsupportedSystemError) as error:
        sys.exit(f"error: {error}")
    except ImportError as error:
        if clash := overwritten(error):
            sys.exit(f"error: {clash}")
        raise


if __name__ == "__main__":
    main()
