"""Versioned datasets of frames, optical flow and masks, stored as Delta tables.

==============  ==================================================================
``catalog``     opens a version as a ``snapshot`` of videos, clips and shards
``frames``      random access to single frames and their optical flow, for training
``rows``        sequential access to the rows of a clip; finds damaged shards
``writer``      writes the rows of a video, which ``publish`` commits
``vacuum``      deletes files that killed ingests left behind
``clips``       per-clip statistics: motion and near-duplicates
``masks``       segmentation masks of the frames
``windows``     runs of frames: which are held out, and which are sampled
``keyframes``   the cache of training samples; ``pseudo_labels`` has their teacher
``gate_cache``  measurements and masks that the promotion gate keeps
``rejections``  rejected footage, and the reasons
``flow_codec``  quantises and compresses optical flow
==============  ==================================================================
"""
