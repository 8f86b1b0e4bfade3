"""The fixture `trialog`, which pytest loads through the wheel's entry point."""

from collections.abc import Iterator

import pytest

from trialog import Cluster


def pytest_configure(config: pytest.Config) -> None:
    config.addinivalue_line(
        "markers", "trialog(nodes=1, properties=None): the arguments of this test's trialog.Cluster"
    )


@pytest.fixture
def trialog(request: pytest.FixtureRequest) -> Iterator[Cluster]:
    """A new single node for this test, or a cluster with `@pytest.mark.trialog(nodes=3)`."""
    marker = request.node.get_closest_marker("trialog")
    with Cluster(*marker.args, **marker.kwargs) if marker else Cluster() as cluster:
        yield cluster
    # pytest shows this only if the test has failed.
    print(cluster.log())
