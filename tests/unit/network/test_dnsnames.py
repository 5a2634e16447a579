"""The key ``dns`` of a host."""

import pytest

from redkeep.errors import SpecError
from redkeep.model.deploymentfile.edit import compare
from redkeep.model.deploymentfile.keyvalues import key_values, spec_of
from redkeep.model.deploymentfile.load import load
from redkeep.planning.network.dnsnames import applied_names, lost_names, names_for_clients


def spec(keys):
    return load(f"mode: standalone\nhosts:\n  - {{name: h1, {keys}}}\n", "redkeep.yaml")


@pytest.mark.parametrize(
    ("typed", "names"),
    [
        ("Redis.Example.com.", ("redis.example.com",)),
        ("[b.example.com, a, B.example.com]", ("b.example.com", "a")),
        ("缓存。example。cn", ("xn--q8s744f.example.cn",)),
        ("null", ()),
    ],
)
def test_names_are_read_as_certificates_have_them_and_come_back_from_the_record(typed, names):
    file = spec(f"dns: {typed}")
    assert file.hosts[0].dns == names
    assert spec_of(key_values(file), file).hosts == file.hosts


@pytest.mark.parametrize(
    ("keys", "advice"),
    [
        ("public: redis.example.com", "public: IP_ADDRESS, dns: redis.example.com"),
        ("private: redis.internal", "private: IP_ADDRESS, dns: redis.internal"),
        ("public: 203.0.113.300", "IPv4 or IPv6"),
        ("dns: 203.0.113.11", "`public` or `private`"),
        ("dns: '*.example.com'", "in full"),
        ("dns: 'redis.example.com:6379'", "only the name"),
        ("dns: [a, a_b.example.com]", "only the name"),
        ("dns: " + "a." * 200 + "com", "only the name"),
        (f"dns: {[f'n{n}' for n in range(51)]}", "more than 50"),
    ],
    ids=lambda text: text[:30],
)
def test_a_wrong_name_gets_advice(keys, advice):
    with pytest.raises(SpecError) as error:
        spec(keys)
    assert advice in str(error.value)


def test_clients_get_only_names_that_a_certificate_has_and_that_mean_one_host():
    old, new = spec("dns: [a, b]"), spec("dns: [c, b]")
    edit = compare(key_values(old), key_values(new))
    assert not edit.needs_all_hosts
    assert applied_names(new, edit) == {"h1": ("b",)}
    assert ["loses a:" in line for line in lost_names(new, edit)] == [True]
    assert names_for_clients({"h1": ("all", "one", "1"), "h2": ("all",)}) == {"h1": "one"}
