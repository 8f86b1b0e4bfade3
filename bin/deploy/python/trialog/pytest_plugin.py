"""The fixture `trialog`, which pytest loads through the wheel's entry point."""

import inspect
from collections.abc import Iterator

import pytest

from trialog import Cluster, SimulatedCluster

_HAS_PASSED = pytest.StashKey[bool]()
_SIMULATED_OPTIONS = (
    inspect.signature(SimulatedCluster).parameters.keys() - inspect.signature(Cluster).parameters
)


def pytest_configure(config: pytest.Config) -> None:
    config.addinivalue_line(
        "markers",
        "trialog(nodes=1, properties=None, simulated=False): the arguments of this test's "
        "trialog.Cluster, or with simulated=True those of its trialog.SimulatedCluster",
    )


@pytest.hookimpl(trylast=True)
def pytest_runtest_call(item: pytest.Item) -> None:
    """Follows pytest's own hook, which runs the test and raises its failure."""
    item.stash[_HAS_PASSED] = True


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
    elif names := ", ".join(sorted(options.keys() & _SIMULATED_OPTIONS)):
        raise TypeError(f"pytest.mark.trialog takes {names} only with simulated=True")
    else:
        cluster = Cluster(*args, **options)
    with cluster:
        yield cluster
        # This waits for the teardown, because another fixture may request the verdict in its own.
        if isinstance(cluster, SimulatedCluster) and _HAS_PASSED in request.node.stash:
            cluster._require_checks()
    # pytest shows this only if the test has failed.
    print(cluster.log())
