"""The lines that lead a Compose file's services to the endpoint."""

from dataclasses import replace

import pytest
import yaml

from redkeep.clients.composeedit import edit_lines, users_of
from redkeep.model.containers.container import Container


def container(service, environment=(), image="app", **more):
    labels = {"com.docker.compose.project": "shop", "com.docker.compose.service": service}
    own = Container(
        "docker", service, f"shop-{service}-1", image, (), dict(environment), labels, {"net": service}
    )
    return replace(own, **more)


SERVER = container("broker", pid=7, port=6379)


def edited(environment, *, port=6379, is_new=True, reveal=True, image="app", password="p$/w"):
    lines = edit_lines(
        SERVER, [container("web", environment, image)], port, password, is_new=is_new, reveal=reveal
    )
    return yaml.safe_load(lines)["services"]["web"]


def test_the_same_port_and_password_need_no_variable():
    assert edited({"URL": "redis://:old@broker"}, is_new=False) == {"extra_hosts": ["broker:host-gateway"]}


@pytest.mark.parametrize(
    ("environment", "port", "expected"),
    [
        (
            {"PAPERLESS_REDIS": "redis://broker:6379"},
            6379,
            {"PAPERLESS_REDIS": "redis://:p%24%2Fw@broker:6379"},
        ),
        ({"A": "redis://broker/1", "B": "pg://broker-db"}, 6400, {"A": "redis://:p%24%2Fw@broker:6400/1"}),
        ({"X_REDIS__HOST": "broker"}, 6400, {"X_REDIS__PORT": "6400", "X_REDIS__PASSWORD": "p$$/w"}),
        ({"REDIS_HOST": "broker", "REDIS_PASS": ""}, 6379, {"REDIS_PASS": "p$$/w"}),
        ({"CACHE_ADDR": "broker:6379"}, 6400, {"CACHE_ADDR": "broker:6400", "CACHE_PASSWORD": "p$$/w"}),
        ({"POSTGRES_USER": "broker"}, 6379, {"REDIS_PASSWORD": "p$$/w"}),
    ],
)
def test_a_new_password_or_port_goes_into_the_services_own_variables(environment, port, expected):
    assert edited(environment, port=port)["environment"] == expected


def test_a_second_server_keeps_its_port_and_its_lack_of_a_password():
    variables = edited({"REDIS_HOST": "broker", "REDIS_CACHE_HOST": "cache"}, port=6400)["environment"]
    assert (variables["REDIS_CACHE_PORT"], variables["REDIS_CACHE_PASSWORD"]) == ("6379", "")


def test_nextcloud_has_names_of_its_own():
    assert "REDIS_HOST_PASSWORD" in edited({"REDIS_HOST": "broker"}, image="nextcloud:apache")["environment"]


@pytest.mark.parametrize("is_new", [False, True])
def test_no_password_is_shown_unasked(is_new):
    service = edited(
        {"URL": "redis://:hidden@broker"}, port=6400, is_new=is_new, reveal=False, password="hidden"
    )
    assert service["environment"] == {"URL": "redis://:${REDIS_PASSWORD:?}@broker:6400"}


def test_users_are_found_by_name_dependency_and_connection():
    depends = container("worker")
    depends = replace(
        depends, labels={**depends.labels, "com.docker.compose.depends_on": "db:x:true,broker:x:true"}
    )
    elsewhere = container("blog", {"REDIS_HOST": "broker"}, addresses={"other": "blog"})
    others = [
        container("web", {"REDIS_HOST": "broker"}),
        depends,
        container("cron"),
        container("db"),
        elsewhere,
    ]
    assert [c.service for c in users_of(SERVER, [SERVER, *others], ["cron"])] == ["web", "worker", "cron"]
