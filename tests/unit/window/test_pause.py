"""The keys ``updates.paused_until`` and ``alerts.paused_until``."""

from datetime import UTC, date, datetime

import pytest

from redkeep.errors import SpecError
from redkeep.model.deploymentfile.edit import compare
from redkeep.model.deploymentfile.keyvalues import key_values, spec_of
from redkeep.model.deploymentfile.load import load
from redkeep.model.deploymentfile.spec import Spec

BASE = "mode: sentinel\nhosts: [{name: a, ssh: a}, {name: b, ssh: b}, {name: c, ssh: c}]\n"
ALERTS = "alerts:\n  to: [{env: URL}]\n  from: hosts\n"


def file_with(alerts="", updates="", window="Sun 03:00-05:00 +08:00"):
    text = BASE + ALERTS + f"  paused_until: {alerts}\n"
    return load(text + (f"updates:\n  window: {window}\n  paused_until: {updates}\n" if window else ""))


def unix(text):
    return int(datetime.fromisoformat(text).timestamp())


@pytest.mark.parametrize(
    ("typed", "meant"),
    [
        ("2027-01-10", "2027-01-11 00:00+08:00"),
        ('"2027-01-10"', "2027-01-11 00:00+08:00"),
        ("2027-01-10 UTC", "2027-01-11 00:00Z"),
        ("2027-01-10 -05:00", "2027-01-11 00:00-05:00"),
        ("2027-01-10 06:00", "2027-01-10 06:00+08:00"),
        ("2027-01-10 06:00 +09:00", "2027-01-10 06:00+09:00"),
        ("2027-01-10 06:00-0330", "2027-01-10 06:00-03:30"),
        ("2027-01-10T06:00:30Z", "2027-01-10 06:00:30Z"),
        ("2027-01-10t06:00:30.123+01:00", "2027-01-10 06:00:30+01:00"),
        ("2027-07-10 06:00 Europe/Berlin", "2027-07-10 06:00+02:00"),
        ("2027-03-28 cet", "2027-03-29 00:00+02:00"),
        ("2027-01-10 6pm (UTC+8)", "2027-01-10 18:00+08:00"),
        ("2027-01-10 12:30 a.m. GMT", "2027-01-10 00:30Z"),
        ("2027-01-10 24:00", "2027-01-11 00:00+08:00"),
        ("2027/1/10", "2027-01-11 00:00+08:00"),
        ("2027.1.10 6:05", "2027-01-10 06:05+08:00"),
        ("2027年1月10日 6:00", "2027-01-10 06:00+08:00"),
        ("北京时间2027年1月10号下午3点半", "2027-01-10 15:30+08:00"),
        ("2027年1月10日晚上12点", "2027-01-11 00:00+08:00"),
        ("２０２７－０１－１０　０６：００　＋０９：００", "2027-01-10 06:00+09:00"),
        ("2020-02-29 06:00", "2020-02-29 06:00+08:00"),
    ],
)
def test_both_keys_take_a_time_as_people_type_it(typed, meant):
    spec = file_with(typed, typed)

    assert spec.alerts_paused_until == spec.window_paused_until == unix(meant)
    assert file_with(spec.alerts.paused_until, spec.updates.paused_until) == spec


@pytest.mark.parametrize(
    ("value", "meant"),
    [
        (date(2027, 1, 10), "2027-01-11 00:00+08:00"),
        (datetime(2027, 1, 10, 6, tzinfo=UTC), "2027-01-10 06:00Z"),
    ],
)
def test_a_date_of_another_yaml_reader_is_accepted(value, meant):
    updates = {"window": "Sun 03:00-05:00 +08:00", "paused_until": value}

    spec = Spec.model_validate({"mode": "sentinel", "hosts": "local", "updates": updates})

    assert spec.window_paused_until == unix(meant)


@pytest.mark.parametrize(
    ("typed", "reason"),
    [
        *(
            (typed, "needs a date")
            for typed in ("2h", "tomorrow", "明天", "06:00", "10/1/2027", "true", "7", "[1]")
        ),
        ("2027-02-30", "not a date"),
        ("9999-12-31", "not a date"),
        ("2027-01-10 25:00", "not a time of day"),
        ("2027-01-10 13pm", "not a time of day"),
        ("2027-01-10 06:00 CST", "several time zones"),
        ("2027-01-10 06:00 Europe/Atlantis", "not a time zone"),
        ("2027-01-10 06:00 +15", "not a time zone"),
        ("2027-01-10 06:00-07:00 +08:00", "not a time zone"),
        ("2027-01-10 or so", "not a time zone"),
    ],
)
def test_an_unclear_time_is_refused_with_the_form_to_write(typed, reason):
    with pytest.raises(SpecError) as caught:
        file_with(typed)

    assert reason in caught.value.what
    assert "alerts.paused_until" in caught.value.where
    assert "06:00 +08:00" in caught.value.next


@pytest.mark.parametrize("more", ["", "adopted: true\n"])
def test_without_a_window_the_time_needs_its_own_zone(more):
    with pytest.raises(SpecError, match="needs a time zone") as caught:
        load(BASE + more + ALERTS + "  paused_until: 2027-01-10 6:00\n")

    assert '"2027-01-10 06:00 +08:00"' in caught.value.next
    assert file_with("2027-01-10 6:00 UTC", window="").alerts_paused_until == unix("2027-01-10 06:00Z")


def test_a_file_without_the_keys_has_no_pause_and_records_none():
    spec = file_with()

    assert (spec.alerts_paused_until, spec.window_paused_until) == (0, 0)
    assert not [key for key in key_values(spec) if "paused" in key]


def test_an_edit_of_the_keys_reaches_each_host_on_its_own():
    old, new = file_with(), file_with("2027-01-10", "2027-01-17")

    edit = compare(key_values(old), key_values(new))

    assert [change.key for change in edit.of_hosts] == ["alerts.paused_until", "updates.paused_until"]
    assert not edit.needs_all_hosts
    assert spec_of(key_values(old), new) == old
    assert spec_of(key_values(new), old) == new
