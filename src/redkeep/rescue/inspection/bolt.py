"""Reads a bbolt database, in which containerd keeps its records. The file may be damaged or manipulated.

The format is in internal/common of go.etcd.io/bbolt. Only files of little-endian hosts are read.
"""

from __future__ import annotations

import struct

#: key -> a value, or a nested bucket
type Bucket = dict[bytes, bytes | Bucket]

#: ID, kind, number of elements, number of further pages
_PAGE = struct.Struct("<QHHI")
#: magic, version, page size, root page, transaction, checksum
_META = struct.Struct("<III4xQ24xQQ")
#: flags, distance to the key, length of the key, length of the value
_LEAF_ELEMENT = struct.Struct("<IIII")
_BRANCH_ELEMENT = struct.Struct("<8xQ")
#: the root page; 0 if the bucket's only page follows at once
_BUCKET = struct.Struct("<Q8x")
_MAGIC, _VERSION, _BRANCH, _LEAF, _IS_BUCKET = 0xED0CDAED, 2, 1, 2, 1
_PAGE_SIZES = (4096, 8192, 16384, 32768, 65536)
#: Pages and buckets together. containerd nests four buckets, of a few levels of pages each.
_MAX_DEPTH = 32


def read_database(data: bytes) -> Bucket:
    """Returns the root bucket of the last complete transaction. Raises ``ValueError`` if it is damaged."""
    metas = []
    for start in (0, *_PAGE_SIZES):  # the first two pages
        raw = data[start + _PAGE.size : start + _PAGE.size + _META.size]
        if len(raw) == _META.size:
            magic, version, size, root, transaction, checksum = _META.unpack(raw)
            if (magic, version, checksum) == (_MAGIC, _VERSION, _fnv1a(raw[:-8])) and size in _PAGE_SIZES:
                metas.append((transaction, size, root))
    if not metas:
        raise ValueError("no valid meta page")
    _, size, root = max(metas)
    try:
        return _Reader(data, size).page(root, 0)
    except struct.error as error:
        raise ValueError("a page is incomplete") from error


def _fnv1a(data: bytes) -> int:
    value = 0xCBF29CE484222325
    for byte in data:
        value = (value ^ byte) * 0x100000001B3 % 2**64
    return value


class _Reader:
    def __init__(self, data: bytes, page_size: int) -> None:
        self._data, self._page_size = memoryview(data), page_size
        #: A sound file uses no byte twice. So this limits the time and memory that shared or cyclic pages can take.
        self._bytes_left = len(data)

    def page(self, number: int, depth: int) -> Bucket:
        rest = self._data[number * self._page_size :]
        own_number, _, _, further = _PAGE.unpack_from(rest)
        if own_number != number:
            raise ValueError("a page has a wrong ID")
        return self._elements(rest[: (further + 1) * self._page_size], depth)

    def _elements(self, page: memoryview, depth: int) -> Bucket:
        _, kind, count, _ = _PAGE.unpack_from(page)
        if kind not in (_BRANCH, _LEAF) or depth > _MAX_DEPTH:
            raise ValueError("the pages are not a tree")
        bucket: Bucket = {}
        for position in range(_PAGE.size, _PAGE.size + count * _LEAF_ELEMENT.size, _LEAF_ELEMENT.size):
            element = self._take(page, position, _LEAF_ELEMENT.size)
            if kind == _BRANCH:
                bucket |= self.page(_BRANCH_ELEMENT.unpack(element)[0], depth + 1)
                continue
            flags, distance, key_size, size = _LEAF_ELEMENT.unpack(element)
            key, start = self._take(page, position + distance, key_size), position + distance + key_size
            if not flags & _IS_BUCKET:
                bucket[key] = self._take(page, start, size)
            elif root := _BUCKET.unpack_from(page, start)[0]:
                bucket[key] = self.page(root, depth + 1)
            else:
                bucket[key] = self._elements(page[start + _BUCKET.size : start + size], depth + 1)
        return bucket

    def _take(self, page: memoryview, start: int, size: int) -> bytes:
        self._bytes_left -= size
        if self._bytes_left < 0 or start + size > len(page):
            raise ValueError("elements overlap, or are outside their page")
        return bytes(page[start : start + size])
