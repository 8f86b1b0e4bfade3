"""Temporary Trialog clusters for tests. Any Kafka client can connect to them."""

from trialog._cluster import Cluster, TrialogError, binary_path

__all__ = ["Cluster", "TrialogError", "binary_path"]
