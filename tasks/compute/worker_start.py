"""The setup hook that Ray runs at the start of every worker process."""


def load_packages() -> None:
    """Import this project's packages while they are still first on ``sys.path``.

    Afterwards Ray puts the driver's working directory first, and that may contain a user's own ``tasks`` or ``model``.
    """
    import model  # noqa: F401
    import tasks  # noqa: F401
