"""Decodes untrusted videos and images in a sandboxed process without network, file access or credentials.

The caller reads the file and sends its bytes; the process returns frames and audio samples, or a rejection.
"""

from tasks.decoding._channel import MAX_AUDIO_TRACKS, AudioChunk, VideoInfo
from tasks.decoding._feed_session import Feed, FeedFrame, mux_clip
from tasks.decoding._packets import LIVE_PROTOCOLS, Packet, PacketFormat
from tasks.decoding._raw_streams import RAW_EXTENSIONS
from tasks.decoding._resampling import resample
from tasks.decoding._server_handle import prepare_decoder
from tasks.decoding._session import DecodeSession, confinement
from tasks.decoding._spans import Span
from tasks.decoding._tls import may_use_tls, parse_certificates

__all__ = [
    "LIVE_PROTOCOLS",
    "MAX_AUDIO_TRACKS",
    "RAW_EXTENSIONS",
    "AudioChunk",
    "DecodeSession",
    "Feed",
    "FeedFrame",
    "Packet",
    "PacketFormat",
    "Span",
    "VideoInfo",
    "confinement",
    "may_use_tls",
    "mux_clip",
    "parse_certificates",
    "prepare_decoder",
    "resample",
]
