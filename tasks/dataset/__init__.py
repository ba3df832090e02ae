"""Versioned datasets of frames, optical flow and masks, stored as Delta tables.

::

    open_dataset("./dataset")       a DatasetSnapshot: the videos, clips and shards of one version
    list_versions, present_videos   the history; the videos of the newest version
    publish, remove_videos          commit the next version
    vacuum                          delete files that killed ingests left behind

The rest is imported by module:

==============  ==================================================================
``frames``      random access to single frames and their optical flow, for training
``rows``        sequential access to the rows of a clip
``writer``      writes the rows of a video
``clips``       per-clip statistics: motion and near-duplicates
``masks``       segmentation masks of the frames
``windows``     runs of frames: which are held out, and which are sampled
``keyframes``   the cache of training samples; ``pseudo_labels`` has their teacher
``gate_cache``  measurements and masks that the promotion gate keeps
``rejections``  rejected footage, and the reasons
``flow_codec``  quantises and compresses optical flow
==============  ==================================================================
"""

from tasks.dataset._catalog import dataset_exists, list_versions, open_dataset, present_recipes, present_videos
from tasks.dataset._fingerprint import RecordingFingerprint
from tasks.dataset._identity import earlier_state
from tasks.dataset._publish import publish, remove_videos
from tasks.dataset._recipe import Recipe, flow_frames, recipe_difference
from tasks.dataset._schema import SCHEMA_VERSION, flow_column
from tasks.dataset._snapshot import (
    ClipKey,
    DatasetPin,
    DatasetSnapshot,
    DatasetVersion,
    StoredClip,
    StoredShard,
    StoredVideo,
    WrittenShard,
)
from tasks.dataset._tables import FRAMES_TABLE
from tasks.dataset._vacuum import vacuum

__all__ = [
    "FRAMES_TABLE",
    "SCHEMA_VERSION",
    "ClipKey",
    "DatasetPin",
    "DatasetSnapshot",
    "DatasetVersion",
    "Recipe",
    "RecordingFingerprint",
    "StoredClip",
    "StoredShard",
    "StoredVideo",
    "WrittenShard",
    "dataset_exists",
    "earlier_state",
    "flow_column",
    "flow_frames",
    "list_versions",
    "open_dataset",
    "present_recipes",
    "present_videos",
    "publish",
    "recipe_difference",
    "remove_videos",
    "vacuum",
]
