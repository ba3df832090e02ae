"""Footage: discover clips in files and folders, hash them, read their frames and audio, and split them into shots.

``rendering`` generates synthetic footage with exact ground-truth masks and optical flow.
"""

from tasks.footage._albums import find_albums, interleaved_series, split_albums
from tasks.footage._discovery import discover
from tasks.footage._files import (
    VIDEO_EXTENSIONS,
    base_name,
    child_uri,
    extension,
    list_folder,
    natural_key,
    open_footage,
)
from tasks.footage._frames import DecodeOptions, Frame, iterate_audio, iterate_frames, iterate_thumbnails, probe
from tasks.footage._identity import check_source, read_content, require_unchanged, stamp_of, stamps_of, video_id
from tasks.footage._libraries import ALBUMS, INTERLEAVED, OWN_RESULTS, SKIP_REASONS
from tasks.footage._names import possible_names
from tasks.footage._search import FootageItem, FootageKind, source_uri
from tasks.footage._seekable import seekable
from tasks.footage._shots import split_into_shots

__all__ = [
    "ALBUMS",
    "INTERLEAVED",
    "OWN_RESULTS",
    "SKIP_REASONS",
    "VIDEO_EXTENSIONS",
    "DecodeOptions",
    "FootageItem",
    "FootageKind",
    "Frame",
    "base_name",
    "check_source",
    "child_uri",
    "discover",
    "extension",
    "find_albums",
    "interleaved_series",
    "iterate_audio",
    "iterate_frames",
    "iterate_thumbnails",
    "list_folder",
    "natural_key",
    "open_footage",
    "possible_names",
    "probe",
    "read_content",
    "require_unchanged",
    "seekable",
    "source_uri",
    "split_albums",
    "split_into_shots",
    "stamp_of",
    "stamps_of",
    "video_id",
]
