"""Directories with the owners, modes and links that the kubelet gives to volumes."""

import os
import shutil
import stat
import tempfile
from pathlib import Path

READ_WRITE, READ_ONLY = 0o660, 0o440
DIRECTORY_BITS = stat.S_ISGID | 0o110


def format_disk(directory: Path) -> None:
    """A new ext4 file system belongs to root, and is not empty."""
    directory.mkdir(mode=0o755, parents=True)
    (directory / "lost+found").mkdir(mode=0o700)


def root_matches(directory: Path, group: int) -> bool:
    """Whether `fsGroupChangePolicy: OnRootMismatch` leaves this volume as it is."""
    found, wanted = directory.stat(), READ_WRITE | DIRECTORY_BITS
    return found.st_gid == group and found.st_mode & wanted == wanted


def apply_fs_group(directory: Path, group: int, bits: int) -> None:
    for path in [directory, *directory.rglob("*")]:
        if not path.is_symlink():
            os.chown(path, -1, group)
            path.chmod(path.stat().st_mode | bits | (DIRECTORY_BITS if path.is_dir() else 0))


def project(directory: Path, files: dict[str, bytes], mode: int, group: int) -> None:
    """Writes a ConfigMap or Secret. Each name is a link into `..data`, which changes at once."""
    directory.mkdir(parents=True, exist_ok=True)
    version = Path(tempfile.mkdtemp(prefix="..", dir=directory))
    version.chmod(0o755)
    for name, content in files.items():
        (version / name).parent.mkdir(parents=True, exist_ok=True)
        (version / name).write_bytes(content)
        (version / name).chmod(mode)
    apply_fs_group(directory, group, READ_ONLY)
    data = directory / "..data"
    previous = data.resolve() if data.exists() else None
    (directory / "..data_tmp").symlink_to(version.name)
    (directory / "..data_tmp").replace(data)
    for entry in version.iterdir():
        if not (directory / entry.name).is_symlink():
            (directory / entry.name).symlink_to(f"..data/{entry.name}")
    if previous:
        shutil.rmtree(previous)
