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
