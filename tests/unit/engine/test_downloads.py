"""Only a file with a published hash is used, from a mirror and from the cache."""

import hashlib

import pytest

from redkeep.errors import EngineError
from redkeep.install import downloads

PUBLISHED = b"the published archive"
DIGEST = hashlib.sha256(PUBLISHED).hexdigest()


@pytest.mark.parametrize(
    ("served", "cached", "is_used"),
    [
        (PUBLISHED, None, True),
        (b"another", None, False),
        (b"another", PUBLISHED, True),
        (PUBLISHED, b"changed in the cache", True),
        (b"another", b"changed in the cache", False),
    ],
)
async def test_a_download_has_the_published_hash(monkeypatch, tmp_path, served, cached, is_used):
    monkeypatch.setattr(downloads, "cache_folder", lambda: tmp_path)
    (tmp_path / "downloads").mkdir()
    (archive := tmp_path / "valkey.tar.gz").write_bytes(served)
    if cached:
        (tmp_path / "downloads" / DIGEST).write_bytes(cached)
    download = downloads.download(archive.as_uri(), [DIGEST], print)
    if is_used:
        assert (await download).read_bytes() == PUBLISHED
    else:
        with pytest.raises(EngineError, match="is not the published file"):
            await download
