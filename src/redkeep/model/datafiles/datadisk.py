"""What a host reports about the folder ``data_dir``, and about where its servers' data is."""

from __future__ import annotations

from redkeep.model.values import Value


class DataPlace(Value):
    """Where one server's data folder is, after resolving all links."""

    path: str
    #: the mount point of its disk, if Redkeep put the folder there because of ``data_dir``
    disk: str = ""
    mounted: bool = True


class Folder(Value):
    path: str
    #: ``st_mode``, with the type of the file
    mode: int
    uid: int


class DataDir(Value):
    """The deployment's folder in ``data_dir``. It might not exist yet."""

    #: ``data_dir`` and the deployment's name, after resolving all links
    root: str
    #: the mount point of the file system that has it now
    mount: str
    #: those of ``root`` and its parents that exist, deepest first
    folders: tuple[Folder, ...] = ()
    #: those of ``root`` and its parents at which a disk is mounted at boot, deepest first
    mounted_at_boot: tuple[str, ...] = ()
    #: the ports whose folders in ``root`` have files
    used: frozenset[str] = frozenset()

    def data_of(self, port: int) -> str:
        return f"{self.root}/{port}/data"
