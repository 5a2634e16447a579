"""Imports asyncssh, quickly and without warnings. The other modules get the library from here."""

from __future__ import annotations

import ctypes.util
import warnings

__all__ = ["Connection", "SSHClientConfig", "asyncssh"]

# On import, asyncssh searches for the post-quantum library liboqs. The search runs a linker and a compiler and takes
# longer than a remote command, so skip it: hosts that offer post-quantum key exchange also offer other methods.
# Also hide the deprecation warnings that the import causes with newer versions of the package cryptography.
_find_library = ctypes.util.find_library
ctypes.util.find_library = lambda name: None if "oqs" in name else _find_library(name)
try:
    with warnings.catch_warnings():
        warnings.simplefilter("ignore")
        import asyncssh
        from asyncssh import SSHClientConnection as Connection
        from asyncssh.config import SSHClientConfig
finally:
    ctypes.util.find_library = _find_library
