"""Days, times and zones as people type them, and the next opening."""

from datetime import datetime

import pytest

from redkeep.errors import SpecError
from redkeep.model.deploymentfile.load import load
from redkeep.model.typed.timezones import rule_of, zone_of
from redkeep.model.window.hours import Window

SUNDAY = "Sun 03:00-05:00 +08:00"
FILE = "mode: sentinel\nhosts: [{name: a}, {name: b}, {name: c}]\n"
ALERTS = "alerts: {to: [{env: A}], from: hosts}\n"


@pytest.mark.parametrize(
    "typed",
    [
        *(SUNDAY, "sunday 3:00 - 5:00 +0800", "Sundays 3-5 UTC+8", "SUN 03:00–05:00 GMT+08:00"),
        *("every Sunday from 3am to 5am (UTC+8)", "Sun, 3-5am +8", "sun:03:00-sun:05:00 +08:00"),
        *("03:00-05:00 Sun +08:00", "UTC+8 Sun 0300-0500", "Sun 3.00-5.00 Beijing time", "Sun. 3h-5h +08"),
        *("周日 03：00－05：00 +08:00", "每周日凌晨3点到5点 北京时间", "星期天 3:00~5:00 东八区"),
        *("Sun 03:00:00-05:00:00 +08:00", "Sun 03:00-05:00+08:00", " Sun\u00a003:00-05:00\t+08:00 "),
    ],
)
def test_spellings_of_one_window(typed):
    assert str(Window.parse(typed)) == SUNDAY


@pytest.mark.parametrize(
    ("typed", "written"),
    [
        ("Sat and Sun 2am-4am Europe/Berlin", "Sat,Sun 02:00-04:00 Europe/Berlin"),
        ("weekends 11-1am PST", "Sat,Sun 23:00-01:00 America/Los_Angeles"),
        ("Fri-Mon 22:30-00:30 -05:00", "Mon,Fri,Sat,Sun 22:30-00:30 -05:00"),
        ("Sat 23:00 - Sun 01:00 UTC", "Sat 23:00-01:00 +00:00"),
        ("Tues,Thurs 1pm-2:30pm +5:30", "Tue,Thu 13:00-14:30 +05:30"),
        ("周一至周五 晚上11点半到次日1点 +8", "Mon,Tue,Wed,Thu,Fri 23:30-01:00 +08:00"),
        ("周六、周日 2-4 Asia/Shanghai", "Sat,Sun 02:00-04:00 Asia/Shanghai"),
        ("Sun 24:00-02:00 +08:00", "Mon 00:00-02:00 +08:00"),
        ("周六 24点到次日2点 +8", "Sun 00:00-02:00 +08:00"),
        ("Sun 12am-2am Z", "Sun 00:00-02:00 +00:00"),
        ("00:00-24:00 UTC", "daily 00:00-24:00 +00:00"),
        ("每天 3-5 +8", "daily 03:00-05:00 +08:00"),
        ("Mon to Wed 3-5 America/Port-au-Prince", "Mon,Tue,Wed 03:00-05:00 America/Port-au-Prince"),
    ],
)
def test_other_windows(typed, written):
    assert str(Window.parse(typed)) == str(Window.parse(written)) == written


@pytest.mark.parametrize(
    ("value", "words"),
    [
        ('"Sun 03:00-05:00"', "needs a time zone"),
        ('"Sun 03:00 +08:00"', "a start and an end"),
        ('"Sun 03:00-05:00 CST"', "several time zones"),
        ('"Sun 03:00-05:00 Asia/Atlantis"', "not a time zone"),
        ('"Sun 03:00-05:00 +80:00"', "not a time zone"),
        ('"Son 03:00-05:00 UTC"', "not a day of the week: son"),
        ('"first Sun 03:00-05:00 UTC"', "not a day of the week: first"),
        ('"Sun 03:00-25:00 UTC"', "not a time of day"),
        ('"Sun 03:00-03:00 UTC"', "ends when it begins"),
        ('"Fri 23:00-Sun 01:00 UTC"', "24 hours"),
        ('"周日 晚上12点到2点 北京时间"', "ends on the next day"),
        ("true", "a start and an end"),
        ("1" * 300 + "x", "longer than"),
    ],
)
def test_a_wrong_window_is_refused(value, words):
    with pytest.raises(SpecError, match=words):
        load(f"{FILE}{ALERTS}updates: {{window: {value}}}\n")


def test_the_window_needs_alerts_from_the_hosts():
    with pytest.raises(SpecError, match="needs alerts from the hosts"):
        load(f"{FILE}updates: {SUNDAY}\n")
    assert load(f"{FILE}{ALERTS}updates: {SUNDAY}\n").has_window
    assert not load(f"{FILE}updates: {{reboot: true}}\n").has_window


@pytest.mark.parametrize(
    ("window", "now", "start", "hours"),
    [
        (SUNDAY, "2027-01-04T00:00Z", "2027-01-09T19:00Z", 2),
        (SUNDAY, "2027-01-09T20:59Z", "2027-01-09T19:00Z", 2),
        (SUNDAY, "2027-01-09T21:00Z", "2027-01-16T19:00Z", 2),
        ("Sat 23:00-01:00 -03:30", "2027-01-10T04:00Z", "2027-01-10T02:30Z", 2),
        ("Sun 01:00-04:00 europe/berlin", "2027-03-27T00:00Z", "2027-03-28T00:00Z", 2),
        ("Sun 02:00-03:00 Europe/Berlin", "2027-03-27T00:00Z", "2027-04-04T00:00Z", 1),
        ("Sun 01:00-04:00 Europe/Berlin", "2027-10-30T00:00Z", "2027-10-30T23:00Z", 4),
    ],
)
def test_the_next_opening(window, now, start, hours):
    parsed = Window.parse(window)
    period = parsed.next(datetime.fromisoformat(now).timestamp(), zone_of(rule_of(parsed.zone)))
    assert (period.start, period.end - period.start) == (
        datetime.fromisoformat(start).timestamp(),
        hours * 3600,
    )
