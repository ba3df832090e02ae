"""Soft masks as tensors: resizing, and cropping to and pasting from regions of interest (ROIs).

A ROI is a tensor here: left, top, right and bottom, as fractions of the frame.
"""

from __future__ import annotations

import cv2
import torch
from jaxtyping import Float
from torch import Tensor

from model.masks.roi import Roi

WHOLE_FRAME = torch.tensor([0.0, 0.0, 1.0, 1.0])


def resize_mask(soft: Float[Tensor, "h w"], size: tuple[int, ...]) -> Float[Tensor, "H W"]:
    """Resize a soft mask bilinearly to ``size`` (rows, columns). OpenCV is six times as fast as torch at 1080p."""
    return torch.from_numpy(cv2.resize(soft.numpy(), size[::-1], interpolation=cv2.INTER_LINEAR))


def roi_slices(size: tuple[int, ...], roi: Float[Tensor, " 4"]) -> tuple[slice, slice]:
    """Return the rows and columns of a ROI in a frame of ``size``; at least one of each."""
    left, top, right, bottom = roi.tolist()
    pixels = Roi.covering(left * size[1], top * size[0], right * size[1], bottom * size[0], size)
    return pixels.rows, pixels.columns


def crop_mask(mask: Float[Tensor, "H W"], roi: Float[Tensor, " 4"], size: tuple[int, ...]) -> Float[Tensor, "h w"]:
    """Return the ROI of a soft mask, area-averaged to ``size`` (rows, columns)."""
    crop = mask[roi_slices(mask.shape, roi)].contiguous().numpy()
    return torch.from_numpy(cv2.resize(crop, size[::-1], interpolation=cv2.INTER_AREA))


def paste_masks(
    crops: Float[Tensor, "n h w"], rois: Float[Tensor, "n 4"], size: tuple[int, ...]
) -> Float[Tensor, "n H W"]:
    """Resize the masks of ROIs into whole frames of ``size`` (rows, columns), which are 0 elsewhere."""
    frames = torch.zeros(len(crops), *size)
    for frame, crop, roi in zip(frames, crops.cpu(), rois, strict=True):
        inside = frame[roi_slices(size, roi)]
        inside[:] = resize_mask(crop, inside.shape)
    return frames
