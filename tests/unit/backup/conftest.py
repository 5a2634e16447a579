import pytest
from tests.unit.backup.host import Host


@pytest.fixture
def host(tmp_path):
    return Host(tmp_path)
