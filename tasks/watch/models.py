"""The model that the cameras run, and how it follows an alias in the registry."""

from __future__ import annotations

import re
import threading
from collections.abc import Callable
from dataclasses import dataclass, field
from functools import cache, partial

from model.methods.detector import Detector
from model.methods.realtime import RealtimeModel
from model.networks.foreground_network import ForegroundNetwork, InstanceNetwork
from model.video.chunk import Networks
from model.video.familiarity import FieldMonitor
from model.video.kinds import KindPrototypes
from tasks.base.errors import GwmError, InputError, WeightsError
from tasks.base.settings import Settings
from tasks.prediction.networks import bundled_foreground, bundled_instances, instances_of
from tasks.registry.cameras import find_camera_model
from tasks.registry.model_files import load_model
from tasks.registry.registry import resolve_model
from tasks.registry.versions import CHAMPION, find_alias, is_no_model
from tasks.weights.bundled import FOLLOWING_NETWORK, GWM_MODEL
from tasks.weights.catalogue import DINOV2_WEIGHTS
from tasks.weights.features import load_dinov2
from tasks.weights.fetch import fetch_weights

BUNDLED = "realtime"
_ALIAS = re.compile(r"models:/([^/@']+)@([^/@]+)")
_loading_features = threading.Lock()


@dataclass(frozen=True, kw_only=True, eq=False)
class WatchModel:
    """The networks of a stream. ``max_pixels`` is their working resolution, unless that is the default."""

    name: str
    network: ForegroundNetwork
    instances: InstanceNetwork = field(default_factory=bundled_instances)
    following: ForegroundNetwork = field(default_factory=lambda: bundled_foreground("cpu", FOLLOWING_NETWORK))
    faint: ForegroundNetwork | None = None
    max_pixels: int | None = None
    detector: Detector | None = None
    """A trained detector, which runs in place of all the other networks."""
    kinds: KindPrototypes | None = None

    def field_monitor(self) -> FieldMonitor | None:
        """Return a new monitor for one camera; None if the model suits every scene."""
        if self.detector is None:
            return None
        return FieldMonitor(self.detector, Networks(segmenter=self.detector, default=_feature_networks))


def _feature_networks() -> Networks | None:
    """Return DINOv2 with the bundled head, or None without its weights. All cameras of a process share one attempt."""
    with _loading_features:
        return _load_features() if Settings().features == "auto" else None


@cache
def _load_features() -> Networks | None:
    try:
        fetch_weights(DINOV2_WEIGHTS)
    except WeightsError:
        return None
    head = load_model(str(GWM_MODEL)).method
    return Networks(segmenter=head, bundled_cue=lambda: head)


@cache
def bundled_model() -> WatchModel:
    """Return the bundled real-time model."""
    return WatchModel(name=BUNDLED, network=bundled_foreground(), faint=bundled_foreground())


def load_watch_model(reference: str | None, settings: Settings) -> WatchModel:
    """Load a model; None is the bundled one. Raises InputError if it cannot run on a stream."""
    if reference is None or reference == BUNDLED:
        return bundled_model()
    model = load_model(str(resolve_model(reference, settings)))
    method = model.method
    if model.kinds:
        load_dinov2()  # fails now, and not in a camera's thread
    if isinstance(method, Detector):
        max_pixels = int(method.max_pixels)
        return WatchModel(
            name=reference, network=method.network, max_pixels=max_pixels, detector=method, kinds=model.kinds
        )
    if not isinstance(method, RealtimeModel):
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
        kinds=model.kinds,
    )


class ModelFollower:
    """Holds the current model. For a reference to an alias it starts with the bundled one, until ``check`` finds it."""

    def __init__(self, reference: str | None, settings: Settings, warn: Callable[[str], None]) -> None:
        self._alias = _ALIAS.fullmatch(reference or "")
        self._settings = settings
        self._warn = warn
        self.model = load_watch_model(None if self._alias else reference, settings)
        self._unusable = ""
        self._problem = ""

    @property
    def follows_alias(self) -> bool:
        """Whether ``check`` can change the model."""
        return self._alias is not None

    def check(self) -> None:
        """Switch to the version that the cameras should run now. A problem is reported once, and the model stays."""
        problem = wanted = ""
        try:
            wanted, problem = self._wanted()
            if wanted not in (self.model.name, self._unusable):
                self.model = load_watch_model(wanted, self._settings)
                if not problem:
                    self._warn(f"now using {wanted}")
        except InputError as error:
            problem = str(error)
            self._unusable = wanted
        except Exception as error:  # MLflow passes on the errors of its databases and stores; the next check retries
            problem = str(error) if isinstance(error, GwmError) else f"the registry failed with {type(error).__name__}"
        if problem and problem != self._problem:
            self._warn(f"{problem}; continuing with the model {self.model.name}")
        self._problem = problem

    def _wanted(self) -> tuple[str, str]:
        """Return the reference of the model to run, and the reason if the alias does not provide one."""
        assert self._alias is not None
        name, alias = self._alias.groups()
        settings = self._settings
        find = partial(find_alias, settings, name=name, alias=alias)
        if version := find_camera_model(settings, name) if alias == CHAMPION else find():
            return BUNDLED if is_no_model(settings, version) else version.reference, ""
        if alias == CHAMPION and (champion := find()):
            return BUNDLED, (
                f"the champion {champion.reference} has not been shown to help on a stream: run gwm retrain, which "
                f"compares new models on streams, or name a detector's version, as in --model models:/{name}/1"
            )
        return self.model.name, f"there is no {self._alias[0]} yet"
