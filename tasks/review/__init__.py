"""Interactive mask correction: interpret clicks and strokes, propagate them through a clip, and save the result.

The corrected masks are a pure function of the predicted masks and the corrections, which are stored beside them::

    out/<clip>/corrections.json   the corrections, in order
    out/<clip>/corrections/       the masks that each click or stroke produced
    out/<clip>/found/             the predicted id maps, before any correction

Its parts, each of which may import those above it::

    corrections   corrections as data, their files, and how they apply to a frame
    predicted     the objects before any correction, and their counterparts in a new segmentation
    clip          the corrections of one clip, with undo, redo and saving
    segmenter     segments an object in the clicked frame with SAM 2
    click         decides which object a click edits
    local_edits   the region of a click without SAM 2
    propagation   carries an edit to the other frames
    session       open clips and their background threads
"""
