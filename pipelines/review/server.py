"""The server of the review page. It listens on loopback, and its address contains a new secret token on each start."""

from __future__ import annotations

from collections.abc import Iterator, Sequence
from contextlib import contextmanager
from dataclasses import dataclass
from functools import partial
from pathlib import Path

from model.memory import use_single_arena
from pipelines.loopback import serve
from pipelines.review.app import build_app
from tasks.review.session.session import ReviewSession


@dataclass(frozen=True)
class ReviewPage:
    """The address of a running review page, and its session."""

    address: str
    session: ReviewSession


@contextmanager
def review_page(folder: Path, first: Sequence[str] = (), *, port: int = 0) -> Iterator[ReviewPage]:
    """Serve the review page during the block; on exit, wait for saves in progress.

    Args:
        folder: The output folder of ``gwm segment``.
        first: Names of clips to list before the others.
        port: 0 picks a free port.

    Raises:
        InputError: If the folder has no results.
        ServiceError: If the port is in use.
    """
    use_single_arena()
    with (
        ReviewSession(folder, first) as session,
        serve(partial(build_app, session), port=port, command="gwm review") as address,
    ):
        yield ReviewPage(address, session)
