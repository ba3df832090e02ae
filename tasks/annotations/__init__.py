"""Reads the labels that people have made, finds their footage, and adds both to a dataset.

Its parts, each of which may import those above it::

    listed     a frame as a file of labels lists it
    mot        the table of MOTChallenge
    formats    the readers of COCO, YOLO, MOT, CVAT and masks
    folder     which file of a folder has which format
    matching   which footage and frame a listed frame is
    ingest     stores the labelled frames in a dataset
"""
