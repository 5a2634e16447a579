"""What a key of the deployment file affects. Each top-level key declares it: ``port: Annotated[int, ALL_HOSTS]``.

A nested key has the declaration of its section, and can add its own. ``edit.py`` compares two files by them.
"""

from __future__ import annotations

from enum import Flag, auto


class Affects(Flag):
    #: Only the operator's commands read the key. An edit needs no ``apply``.
    OPERATOR = auto()
    #: Each host can get an edit on its own, so ``apply`` works while a host is off.
    EACH_HOST = auto()
    #: All hosts must get an edit together.
    ALL_HOSTS = auto()
    #: In addition: an edit can remove servers or proxies, which ``apply --remove`` confirms.
    MEMBERS = auto()
    #: In addition: the value can differ between computers, so an edit undoes no colleague's change.
    PER_COMPUTER = auto()


OPERATOR, EACH_HOST, ALL_HOSTS = Affects.OPERATOR, Affects.EACH_HOST, Affects.ALL_HOSTS
MEMBERS, PER_COMPUTER = Affects.MEMBERS, Affects.PER_COMPUTER
#: A top-level key has exactly one of these.
REACH = OPERATOR | EACH_HOST | ALL_HOSTS
