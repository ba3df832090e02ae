"""The model that the cameras run, and how it follows an alias in the registry."""

from __future__ import annotations

import re
from collections.abc import Callable
from dataclasses import dataclass, field

from model.methods import Student
from model.methods._internal import Detector
from model.networks.foreground_network import ForegroundNetwork
from model.networks.instance_network import InstanceNetwork
from tasks.errors import GwmError, InputError
from tasks.prediction import bundled_foreground, bundled_instances, instances_of
from tasks.registry import camera_model_name, find_alias, load_model, read_experiment, resolve_model
from tasks.settings import Settings
from tasks.storage import location
from tasks.weights import FOLLOWING_NETWORK

BUNDLED = "realtime"
_ALIAS = re.compile(r"models:/([^/@']+)@([^/@]+)")


@dataclass(frozen=True, kw_only=True, eq=False)
class WatchModel:
    """The networks of a stream. ``max_pixels`` is their working resolution, unless that is the default."""

    name: str
    network: ForegroundNetwork
    instances: InstanceNetwork = field(default_factory=bundled_instances)
    following: ForegroundNetwork = field(default_factory=lambda: bundled_foreground("cpu", FOLLOWING_NETWORK))
    faint: ForegroundNetwork | None = None
    max_pixels: int | None = None
    _detector: Detector | None = None
    """A trained detector, which runs in place of all the other networks."""


def load_watch_model(reference: str | None, settings: Settings) -> WatchModel:
    """Load a model; None is the bundled one. Raises InputError if it cannot run on a stream."""
    if reference is None or reference == BUNDLED:
        return WatchModel(name=BUNDLED, network=bundled_foreground(), faint=bundled_foreground())
    method = load_model(str(resolve_model(reference, settings))).method
    if isinstance(method, Detector):
        return WatchModel(name=reference, network=method.network, max_pixels=int(method.max_pixels), _detector=method)
    if not isinstance(method, Student):
        raise InputError(
            f"{reference} cannot run on a live stream: expected a model that this release has trained with "
            "`--experiment realtime` or `--experiment detector`"
        )
    network = method.network.folded()
    return WatchModel(
        name=reference,
        network=network,
        faint=network if method.config.sees_faint else None,
        instances=instances_of(method),
        max_pixels=method.config.max_pixels,
    )


class ModelFollower:
    """Holds the current model. For a reference to an alias it starts with the bundled one, until ``check`` finds it."""

    def __init__(self, reference: str | None, settings: Settings, warn: Callable[[str], None]) -> None:
        self._alias = _ALIAS.fullmatch(reference or "")
        self._settings = settings
        self._warn = warn
        self.model = load_watch_model(None if self._alias else reference, settings)
        self._unusable = self._problem = ""

    @property
    def follows_alias(self) -> bool:
        """Whether ``check`` can change the model."""
        return self._alias is not None

    def check(self) -> None:
        """Switch to the version that has the alias now. A problem is reported once, and the model stays."""
        assert self._alias is not None
        problem = wanted = ""
        try:
            name, alias = self._alias.groups()
            version = find_alias(self._settings, name=name, alias=alias)
            if version is not None and (
                cameras := find_alias(self._settings, name=camera_model_name(name), alias=alias)
            ):
                own = read_experiment(location(resolve_model(version.reference, self._settings)))
                version = version if own.method.is_causal or own.method.predictor == "objects" else cameras
            if version is None:
                problem = f"there is no {self._alias[0]} yet"
            elif (wanted := version.reference) not in (self.model.name, self._unusable):
                self.model = load_watch_model(wanted, self._settings)
                self._warn(f"now using {wanted}")
        except InputError as error:
            problem = str(error)
            self._unusable = wanted
        except Exception as error:  # MLflow passes on the errors of its databases and stores; the next check retries
            problem = str(error) if isinstance(error, GwmError) else f"the registry failed with {type(error).__name__}"
        if problem and problem != self._problem:
            self._warn(f"{problem}; continuing with the model {self.model.name}")
        self._problem = problem
