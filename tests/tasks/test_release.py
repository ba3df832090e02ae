"""Every commit has a version of its own, however the sources were obtained."""

from __future__ import annotations

import shutil
import subprocess
from pathlib import Path

from packaging.version import Version

from tasks.release import RELEASE, find_version


def git(folder: Path, *arguments: str) -> str:
    identity = ["-c", "user.name=test", "-c", "user.email=test@example.org", "-c", "commit.gpgsign=false"]
    return subprocess.run(["git", *identity, *arguments], cwd=folder, check=True, capture_output=True, text=True).stdout


def test_versions_of_a_checkout_a_shallow_clone_and_an_archive(tmp_path: Path) -> None:
    checkout = tmp_path / "checkout"
    (checkout / "tasks").mkdir(parents=True)
    git(checkout, "init")
    versions = []
    archives = []
    for number in (1, 2):
        (checkout / "tasks/code.py").write_text(f"x = {number}")
        git(checkout, "add", ".")
        git(checkout, "commit", "-m", "change")
        versions.append(Version(find_version(checkout)))
        assert (versions[-1].dev, versions[-1].local) == (number, f"g{git(checkout, 'rev-parse', 'HEAD')[:9]}")
        archive = shutil.copytree(checkout / "tasks", checkout / f".git/archive{number}/tasks").parent
        archives.append(Version(find_version(archive)))
    assert Version(RELEASE) < versions[0] < versions[1]
    assert len({*archives, *versions}) == 4

    git(tmp_path, "clone", "--depth=1", checkout.as_uri(), "shallow")
    shallow = Version(find_version(tmp_path / "shallow"))
    assert (shallow.dev, shallow.local) == (0, versions[1].local)

    git(checkout, "tag", f"v{RELEASE}")
    assert find_version(checkout) == RELEASE
