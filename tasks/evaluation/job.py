"""What is evaluated and how, as plain values that are sent to the workers."""

from __future__ import annotations

import re
from dataclasses import dataclass, field, replace

from model.foreground.merging import DinoFeatures, FeatureSource
from model.methods.dino_clustering import ClusteringAlgorithm
from model.video import presets
from model.video.presets import PredictorConfig
from model.video.trained_method import TrainedMethod
from tasks.base.errors import InputError
from tasks.prediction.spec import PredictorSpec
from tasks.training.adaptation import AdaptationOptions
from tasks.weights.features import MergingFeatures


@dataclass(frozen=True, kw_only=True)
class ClusteringBaseline:
    """Clusters each image's DINO keys in place of a model, without any training (GWM, Table 6)."""

    algorithm: ClusteringAlgorithm
    num_segments: int

    @property
    def name(self) -> str:
        """Name in reports, such as ``k-means-4``."""
        return f"{self.algorithm}-{self.num_segments}"


@dataclass(frozen=True, kw_only=True)
class EvaluationJob:
    """What every worker of an evaluation needs."""

    model_uri: str
    """Folder of a saved model."""
    preset: PredictorConfig = field(default=presets.TRAINED_METHOD, repr=False)  # the repr is part of a cache key
    """From ``tasks.prediction.networks.choose_preset``."""
    baseline: ClusteringBaseline | None = None
    """Evaluated instead of the model, on the DINO weights that ``merging`` names."""
    merging: MergingFeatures = field(default_factory=MergingFeatures)
    """Features by which segments are merged for the papers' protocol."""
    network_size: str = "auto"
    """Size at which the network sees still images: auto, native, model, or rows x columns."""
    adaptation: AdaptationOptions | None = None
    """Test-time adaptation to each sequence."""
    num_pictured: int = 4
    """Frames of each sequence that the report shows, besides the middle one; 0 shows none."""
    device: str = "cpu"

    def __post_init__(self) -> None:
        choose_network_size(self.network_size)  # a typo fails now, not after minutes of scoring

    @property
    def crf(self) -> str | None:
        """Name of the dense CRF parameters that refine the masks, if any."""
        return self.preset.crf

    @property
    def optical_flow(self) -> str:
        """Name of the optical flow estimator for videos."""
        return str(self.spec().estimator_name)

    def spec(self, *, of_images: bool = False) -> PredictorSpec:
        """Describe the predictor, for videos or for still images. A baseline replaces its networks later."""
        folder = None if self.baseline else self.model_uri
        if of_images:
            preset, _ = at_network_size(self.network_size, self.preset, None)
            return PredictorSpec(preset=preset, folder=folder, estimator=None)
        return PredictorSpec(preset=self.preset, folder=folder, adaptation=None if self.baseline else self.adaptation)


def choose_network_size(wanted: str, *, evaluates_at_full_size: bool = False) -> str:
    """Return ``wanted``, or for ``auto`` the size that the method's paper uses. Raises InputError if it is no size."""
    if wanted == "auto":
        return "native" if evaluates_at_full_size else "model"
    if re.fullmatch(r"native|model|\d+x\d+", wanted) is None:
        raise InputError(
            f"network size {wanted!r}: expected native (each image's own size), model (the training size), auto, or "
            "rows x columns such as 256x384"
        )
    return wanted


def at_network_size(
    network_size: str, config: PredictorConfig, features: FeatureSource | None
) -> tuple[PredictorConfig, FeatureSource | None]:
    """Return the preset and the merging features for a size from ``choose_network_size``."""
    if network_size == "model":
        return config, features
    if not isinstance(config.pipeline, TrainedMethod):
        raise InputError(f"the preset {config.name} chooses its own image size: expected network size model")
    rows, _, columns = network_size.partition("x")
    size = (int(rows), int(columns)) if columns else None
    if isinstance(features, DinoFeatures):
        features = DinoFeatures(features.keys, image_size=size)
    segmentation = replace(config.pipeline.segmentation, input_size=size or "native")
    return config.with_settings(segmentation=segmentation), features
