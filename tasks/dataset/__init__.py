"""The versioned table of frames.

::

    open_dataset("./dataset")       a DatasetSnapshot: the videos, clips and shards of one version
    list_clips                      the clips of the newest version, with few of them in memory
    list_versions, present_videos   the history; the videos of the newest version
    publish, remove_videos          make the next version
    vacuum                          remove files that killed ingests left behind

The rest is imported by module:

==============  ==================================================================
``frames``      reads single frames and their optical flow at random, for training
``rows``        reads the rows of a clip in order
``writer``      writes the rows of a video
``clips``       motion and near-duplicates of clips
``masks``       objects that were found in the frames
``rejections``  rejected footage, and why
``flow_codec``  optical flow as bytes
==============  ==================================================================
"""

from tasks.dataset._catalog import dataset_exists, list_clips, list_versions, open_dataset, present_videos
from tasks.dataset._publish import publish, remove_videos
from tasks.dataset._recipe import Recipe, recipe_difference
from tasks.dataset._schema import SCHEMA_VERSION, flow_column
from tasks.dataset._snapshot import (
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
    "DatasetPin",
    "DatasetSnapshot",
    "DatasetVersion",
    "Recipe",
    "StoredClip",
    "StoredShard",
    "StoredVideo",
    "WrittenShard",
    "dataset_exists",
    "flow_column",
    "list_clips",
    "list_versions",
    "open_dataset",
    "present_videos",
    "publish",
    "recipe_difference",
    "remove_videos",
    "vacuum",
]
