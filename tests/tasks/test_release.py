"""The release and each change of its code have a version of their own, however the sources were obtained."""

from __future__ import annotations

import shutil
import subprocess
from pathlib import Path

from packaging.version import Version

from tasks.base.release import RELEASE, _record_release, find_version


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


def test_the_sources_of_the_release_need_no_tag_and_no_git(tmp_path: Path) -> None:
    checkout = tmp_path / "checkout"
    (checkout / "tasks/base").mkdir(parents=True)
    git(checkout, "init")
    for name in ("code.py", "preset.yaml", "head.safetensors"):
        (checkout / "tasks" / name).write_text("1")
    _record_release(checkout)
    git(checkout, "add", ".")
    git(checkout, "commit", "-m", "release")
    git(tmp_path, "clone", "--depth=1", checkout.as_uri(), "shallow")
    archive = shutil.copytree(checkout / "tasks", tmp_path / "archive/tasks").parent
    (archive / "tasks/._code.py").write_text("metadata that macOS adds")
    assert {find_version(each) for each in (checkout, tmp_path / "shallow", archive)} == {RELEASE}

    for name in ("code.py", "preset.yaml", "head.safetensors"):
        (archive / "tasks" / name).write_text("2")
        assert Version(find_version(archive)) > Version(RELEASE)
        (archive / "tasks" / name).write_text("1")
