"""The fixture `trialog`, which pytest loads through the wheel's entry point."""

from collections.abc import Iterator

import pytest

from trialog import Cluster, SimulatedCluster


def pytest_configure(config: pytest.Config) -> None:
    config.addinivalue_line(
        "markers",
        "trialog(nodes=1, properties=None, simulated=False): the arguments of this test's "
        "trialog.Cluster, or with simulated=True those of its trialog.SimulatedCluster",
    )


@pytest.fixture
def trialog(request: pytest.FixtureRequest) -> Iterator[Cluster]:
    """A new single node for this test, or a cluster with `@pytest.mark.trialog(nodes=3)`.

    With `simulated=True` it is a `SimulatedCluster`, in which the test can arm faults.
    """
    marker = request.node.get_closest_marker("trialog")
    args, options = (marker.args, dict(marker.kwargs)) if marker else ((), {})
    cluster: Cluster
    if options.pop("simulated", False):
        # pytest keeps this folder, and so the report, for a few runs.
        options.setdefault("out", request.getfixturevalue("tmp_path_factory").mktemp("trialog"))
        cluster = SimulatedCluster(*args, **options)
    elif options.keys() & {"input", "output", "topics"}:
        raise TypeError("pytest.mark.trialog takes topics and a rule only with simulated=True")
    else:
        cluster = Cluster(*args, **options)
    with cluster:
        yield cluster
    # pytest shows this only if the test has failed.
    print(cluster.log())
