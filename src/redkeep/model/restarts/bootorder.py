"""Which of systemd's units a boot would start, as far as the loaded units show it."""

from __future__ import annotations

from collections.abc import Mapping

from redkeep.model.values import Value

#: The properties of a unit, as ``systemctl show`` prints them. Empty ones can be missing.
Unit = Mapping[str, str]

_OWNERS_FOLDERS = ("/etc/", "/usr/local/", "/home/", "/root/", "/opt/", "/srv/", "/run/systemd/system/")
_STARTED_BY = ("WantedBy", "RequiredBy", "UpheldBy", "BoundBy")


def is_packaged(unit: Unit) -> bool:
    """netplan writes its units again at each boot."""
    path = unit.get("FragmentPath", "")
    return unit.get("LoadState") == "loaded" and (not path.startswith(_OWNERS_FOLDERS) or "/netplan-" in path)


def parents(unit: Unit) -> list[str]:
    return " ".join(unit.get(key, "") for key in _STARTED_BY).split()


class Units(Value):
    #: the active services and sockets, and all targets
    by_name: Mapping[str, Unit]
    default_target: str

    def starts_at_boot(self, name: str) -> bool:
        """To be enabled is not enough: the target can be misspelled, or start only by hand."""
        waiting, seen = [name], {name}
        while waiting:
            current = waiting.pop()
            unit = self.by_name.get(current)
            if current in (self.default_target, "multi-user.target"):
                return True
            if unit is None or not _outlasts_a_reboot(unit):
                continue
            others = {*parents(unit)} - seen
            # A device, a mount or a job that has ended.
            is_set_up = unit.get("UnitFileState", "").startswith("enabled") or current.endswith(".target")
            if is_set_up and others - self.by_name.keys():
                return True
            seen |= others
            waiting += others
        return False


def _outlasts_a_reboot(unit: Unit) -> bool:
    """Generators enable packaged units at each boot, such as systemd-networkd on Ubuntu."""
    if unit.get("LoadState") != "loaded" or unit.get("Transient") == "yes":
        return False
    in_memory = unit.get("UnitFileState", "").endswith("-runtime") or unit.get("FragmentPath", "").startswith(
        "/run/"
    )
    return not in_memory or is_packaged(unit)
