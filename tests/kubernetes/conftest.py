"""Fixtures and reporting. README.md describes the environment variables."""

import os
import tempfile
from pathlib import Path

import pytest

from support import images
from support.cluster import Cluster, LocalCluster
from support.namespace import Namespace
from support.release import Release
from support.traffic import Traffic

NAMESPACES = pytest.StashKey[list]()


@pytest.fixture(scope="session")
def cluster():
    """The cluster named by KUBE_CONTEXT, the one running in CLUSTER_DIR, or a temporary one."""
    if context := os.environ.get("KUBE_CONTEXT"):
        if not os.environ.get("KUBE_LOAD"):
            pytest.exit("KUBE_CONTEXT requires KUBE_LOAD, such as KUBE_LOAD='kind load image-archive'", 2)
        yield Cluster(context, os.environ["KUBE_LOAD"])
    elif directory := os.environ.get("CLUSTER_DIR"):
        local = LocalCluster(Path(directory))
        if not local.is_running():
            pytest.exit(f"no cluster is running in {directory}; start it with `tests/kubernetes/cluster up`", 2)
        yield local
    else:
        with tempfile.TemporaryDirectory(prefix="dwell-cluster-") as directory:
            local = LocalCluster(Path(directory))
            try:
                local.control("up")
                yield local
            finally:
                local.control("down")


@pytest.fixture(scope="session")
def node(cluster):
    """The built-in cluster, for scenarios that need access to its node."""
    if not isinstance(cluster, LocalCluster):
        pytest.skip("needs access to the node's processes or network, which only the built-in cluster provides")
    return cluster


@pytest.fixture(scope="session")
def dwell_tag(cluster):
    return images.dwell_image(cluster, os.environ.get("DWELL"))


@pytest.fixture(scope="session")
def client_image(cluster):
    return images.client_image(cluster)


@pytest.fixture
def new_namespace(cluster, request):
    """A function that creates a namespace, which is deleted after the scenario."""
    created = request.node.stash[NAMESPACES] = []

    def create():
        created.append(Namespace(cluster))
        return created[-1]

    yield create
    for each in created:
        each.delete()


@pytest.fixture
def namespace(new_namespace):
    return new_namespace()


@pytest.fixture
def release(namespace, dwell_tag):
    """A release that is not installed yet."""
    return Release(namespace, dwell_tag)


@pytest.fixture
def traffic(release, client_image, record_property):
    """Clients of `release`. `with traffic:` starts them, and accounts for every message on exit."""
    return Traffic(release, client_image, record_property)


@pytest.hookimpl(wrapper=True)
def pytest_runtest_makereport(item, call):
    """Saves the diagnostics of a failed scenario before its namespaces are deleted."""
    report = yield
    if report.failed and call.when != "teardown":
        for each in item.stash.get(NAMESPACES, []):
            file = Path(tempfile.gettempdir(), f"{each.name}.log")
            file.write_text(f"{item.nodeid}\n{report.longreprtext}\n{report.capstdout}\n{each.diagnostics()}")
            report.sections.append(("Pods, events and logs", str(file)))
    return report


def pytest_terminal_summary(terminalreporter):
    terminalreporter.section("measurements")
    for report in terminalreporter.getreports("passed") + terminalreporter.getreports("failed"):
        terminalreporter.line(report.nodeid)
        for name, value in report.user_properties:
            terminalreporter.line(f"    {name}: {value}")
