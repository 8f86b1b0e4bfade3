"""Temporary Trialog clusters for tests. Any Kafka client can connect to them."""

from trialog._cluster import Cluster, TrialogError, binary_path
from trialog._fault import Fault, InconclusiveError
from trialog._simulated import Finding, SimulatedCluster

__all__ = [
    "Cluster",
    "Fault",
    "Finding",
    "InconclusiveError",
    "SimulatedCluster",
    "TrialogError",
    "binary_path",
]
