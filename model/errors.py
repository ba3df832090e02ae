"""The root of the error hierarchy and the errors that ``model/`` raises; ``tasks/base/errors.py`` shows all of them.

Every message says what was received, what was expected, and what to do.
"""


class GwmError(Exception):
    """Root of every error that this project raises on purpose."""


class InputError(GwmError, ValueError):
    """A value given by the caller is unusable: wrong shape, range or name."""


class WeightsError(GwmError):
    """A weights file is missing, altered (SHA-256 differs) or does not fit the network."""
