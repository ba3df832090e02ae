"""The review server admits only its own page, and serves nothing but the page and the clips."""

from __future__ import annotations

import http.client
import json
from collections.abc import Iterator
from pathlib import Path
from urllib.parse import urlsplit

import pytest
from typer.testing import CliRunner

from pipelines.cli import app
from pipelines.loopback import single_use_address
from pipelines.review.server import ReviewPage, review_page
from tasks.base.errors import ServiceError
from tests.tasks.support.two_squares import segmented, write_video


@pytest.fixture(scope="module")
def shown(tmp_path_factory: pytest.TempPathFactory) -> Iterator[ReviewPage]:
    folder = tmp_path_factory.mktemp("review")
    with review_page(segmented([write_video(folder / "fox.mp4", 4)], folder / "out")) as page:
        yield page


def ask(
    shown: ReviewPage, path: str, method: str = "GET", body: bytes = b"", **headers: str
) -> tuple[int, bytes, http.client.HTTPMessage]:
    """Send a request as anybody on this machine can. path: after the secret; one with a slash is taken as it is."""
    address = urlsplit(shown.address)
    connection = http.client.HTTPConnection(str(address.hostname), address.port)
    try:
        connection.request(method, path if path.startswith("/") else address.path + path, body, headers)
        answer = connection.getresponse()
        return answer.status, answer.read(), answer.headers
    finally:
        connection.close()


def own(shown: ReviewPage) -> str:
    return f"http://{urlsplit(shown.address).netloc}"


def test_the_page_may_load_nothing_from_elsewhere(shown: ReviewPage) -> None:
    status, page, headers = ask(shown, "")
    assert status == 200
    assert b"://" not in page
    assert "default-src 'none'" in headers["content-security-policy"]
    assert "frame-ancestors 'none'" in headers["content-security-policy"]


def test_other_hosts_secrets_and_pages_are_refused(shown: ReviewPage) -> None:
    port = urlsplit(shown.address).port
    assert ask(shown, "clips")[0] == 200
    assert ask(shown, "clips", Host=f"localhost:{port}")[0] == 200
    assert ask(shown, "clips", Host=f"evil.example:{port}")[0] == 403
    assert ask(shown, "clips", Origin="http://evil.example")[0] == 403
    for path in ("/", "/clips", "/secret/clips", "//clips"):
        status, said, _ = ask(shown, path)
        assert (status, b"Open the full address that gwm review printed" in said) == (403, True)
    assert ask(shown, "clips/0/undo", "POST")[0] == 403
    assert ask(shown, "clips/0/undo", "POST", Origin="null")[0] == 403
    assert ask(shown, "clips/0/undo", "POST", Origin=own(shown))[0] == 200


def test_the_browser_is_started_with_an_address_that_works_once(
    shown: ReviewPage, monkeypatch: pytest.MonkeyPatch
) -> None:
    """Other accounts can read the command line of the browser."""
    path = urlsplit(single_use_address(shown.address)).path
    assert ask(shown, path, Host="evil.example")[0] == 403
    status, _, headers = ask(shown, path)
    assert (status, headers["location"]) == (307, urlsplit(shown.address).path)
    assert ask(shown, path)[0] == 403
    opened = list[str]()
    monkeypatch.setattr("webbrowser.open", opened.append)
    monkeypatch.setattr("pipelines.commands.review.wait_for_interrupt", lambda: None)
    printed = CliRunner().invoke(app, ["review", str(shown.session.folder)]).stdout.split()[2]
    assert opened == [single_use_address(printed)]
    assert urlsplit(printed).path.strip("/") not in opened[0]


def test_a_forwarded_port_is_admitted_but_no_other_host_or_origin(shown: ReviewPage) -> None:
    for host in ("127.0.0.1:9000", "localhost:9000", "[::1]:9000", "localhost"):
        assert ask(shown, "clips/0/undo", "POST", Host=host, Origin=f"http://{host}")[0] == 200
        assert ask(shown, "/wrong/clips", Host=host)[0] == 403
    for host in ("evil.example:9000", "localhost.evil.example", "127.0.0.1.evil.example", "localhost:1@evil", ""):
        status, said, _ = ask(shown, "clips", Host=host, Origin=f"http://{host}")
        assert (status, b"ssh -L" in said) == (403, True)
    for origin in ("http://localhost:9001", own(shown), "null"):  # another local server is another site
        status, said, _ = ask(shown, "clips/0/undo", "POST", Host="localhost:9000", Origin=origin)
        assert (status, b"Cross-site request refused" in said) == (403, True)


@pytest.mark.parametrize("path", ["../app.py", "..%2f_app.py", "%2e%2e/app.py", "clips/0/..%2fresult.mp4"])
def test_paths_stay_in_the_page(shown: ReviewPage, path: str) -> None:
    """``app.py`` lies beside the folder of the page's files."""
    status, said, _ = ask(shown, path)
    assert status in (400, 403, 404)
    assert b"build_app" not in said


def test_a_source_that_is_no_video_is_not_sent(tmp_path: Path) -> None:
    out = segmented([write_video(tmp_path / "fox.mp4", 2)], tmp_path / "out")
    (tmp_path / "secret.txt").write_text("secret")
    record = json.loads((out / "fox/result.json").read_text())
    (out / "fox/result.json").write_text(json.dumps({**record, "source": str(tmp_path / "secret.txt")}))
    with review_page(out) as shown:
        status, said, _ = ask(shown, "clips/0/source.mp4")
    assert (status, b"is not a video file on this machine" in said) == (400, True)


@pytest.mark.parametrize(
    ("path", "sent", "message"),
    [
        ("clips/7/corrections", {"do": "delete", "object": 1}, "there are clips 0 to 0"),
        ("clips/0/corrections", {"do": "delete", "object": 70000}, "invalid correction: delete.object"),
        ("clips/0/corrections", {"do": "confirm", "frame": 99}, "has frames 0 to 3"),
        ("clips/0/corrections", {"do": "stroke", "frame": 99, "points": [[1, 1]], "radius": 3}, "has frames 0 to 3"),
        ("clips/0/corrections", {"do": "click", "frame": 0, "x": 1, "y": 1, "object": 1}, "needs the image"),
        ("clips/0/click?frame=0&x=5&y=5", "no picture", "the frame image"),
        ("clips/0/click?frame=0&x=9&y=5", "no picture", "the frame image"),
    ],
)
def test_bad_requests_are_explained(shown: ReviewPage, path: str, sent: object, message: str) -> None:
    headers = {"Origin": own(shown), "Content-Type": "application/json"}
    status, said, _ = ask(shown, path, "POST", json.dumps(sent).encode(), **headers)
    assert status == 400
    assert message in json.loads(said)["error"]


def test_a_folder_without_results_and_a_taken_port_are_explained(shown: ReviewPage, tmp_path: Path) -> None:
    result = CliRunner().invoke(app, ["review", str(tmp_path), "--no-browser"])
    assert result.exit_code == 1
    assert "has no results of gwm segment: run" in result.stderr
    result = CliRunner().invoke(app, ["review", str(shown.session.folder / "fox/overlay.mp4"), "--no-browser"])
    assert "overlay.mp4 --review` segments it" in result.stderr
    taken = review_page(shown.session.folder, port=int(urlsplit(shown.address).port or 0))
    with pytest.raises(ServiceError, match="choose another --port"), taken:
        pass


def test_the_command_prints_the_address_and_ends_with_ctrl_c(
    shown: ReviewPage, monkeypatch: pytest.MonkeyPatch
) -> None:
    def interrupted() -> None:
        raise KeyboardInterrupt

    monkeypatch.setattr("pipelines.commands.review.wait_for_interrupt", interrupted)
    for folder in (shown.session.folder, shown.session.folder / "fox"):
        result = CliRunner().invoke(app, ["review", str(folder), "--no-browser"])
        assert result.exit_code == 0, result.output
        assert result.output.startswith("review at http://127.0.0.1:")
