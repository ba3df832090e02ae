"""Interactive mask correction: interpret clicks and strokes, propagate them through a clip, and save the result.

The corrected masks are a pure function of the predicted masks and the corrections, which are stored beside them::

    out/<clip>/corrections.json   the corrections, in order
    out/<clip>/corrections/       the masks that each click or stroke produced
    out/<clip>/found/             the predicted id maps, before any correction

Subpackages, each of which may import those above it::

    corrections/   corrections as data, their storage, and how they apply to a frame
    local_edits/   brush strokes and label-free clicks, which change only nearby pixels
    prompted/      clicks that prompt SAM 2, and tracking of the prompted mask
    session/       open clips and their background threads
"""
