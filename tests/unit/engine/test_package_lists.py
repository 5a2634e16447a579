"""Reading what dnf and yum print. tests/lab/engine/test_engine_choice.py runs a real dnf; the lab has no yum 3."""

from __future__ import annotations

from redkeep.install.dnf import Dnf

YUM_3 = """\
Loaded plugins: fastestmirror, langpacks
Loading mirror speeds from cached hostfile
 * epel: mirror.example
Installed Packages
redis.x86_64                 3.2.12-2.el7                  @epel
Available Packages
redis.x86_64                 3.2.12-2.el7                  epel
redis.x86_64                 6.2.14-1.el7.remi             remi
redis.x86_64
                             6.2.9-1.el7.remi              remi
redis.src                    9.9.9-1.el7                   epel-source
"""

MODULES = """\
Name             : redis
Stream           : 5 [d][a]
Artifacts        : redis-0:5.0.3-5.module+el8.4.0+657+674dcdda.src
                 : redis-0:5.0.3-5.module+el8.4.0+657+674dcdda.x86_64
                 : redis-devel-0:5.0.3-5.module+el8.4.0+657+674dcdda.x86_64

Name             : redis
Stream           : 6
Artifacts        : redis-0:6.0.9-5.module+el8.4.0+656+fc5b4b2b.x86_64

Name             : redis
Stream           : 6
Artifacts        : redis-0:6.2.7-1.module+el8.7.0+1105+8815ce78.x86_64

Name             : redis
Stream           : remi-7.2
Artifacts        : redis-0:7.2.5-1.el8.remi.x86_64
"""


def test_versions_of_yum_are_sorted_also_across_broken_rows() -> None:
    assert Dnf("yum").parse_versions(YUM_3) == ("6.2.14-1.el7.remi", "6.2.9-1.el7.remi", "3.2.12-2.el7")


def test_streams_are_sorted_and_other_vendors_are_skipped() -> None:
    streams = Dnf("dnf").parse_streams(MODULES, "redis")
    assert [(version[:5], stream) for version, stream in streams.items()] == [
        ("6.2.7", "redis:6"),
        ("6.0.9", "redis:6"),
        ("5.0.3", "redis:5"),
    ]
