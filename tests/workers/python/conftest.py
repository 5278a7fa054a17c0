import asyncio
import inspect

import pytest
from harness import Clients, running_cluster


@pytest.fixture(scope="session")
def cluster(tmp_path_factory):
    """Three nodes that all tests share."""
    with running_cluster(tmp_path_factory.mktemp("cluster")) as cluster:
        yield cluster


@pytest.fixture
def urls(cluster):
    return [node.url for node in cluster.nodes]


@pytest.fixture
def clients():
    return Clients()


@pytest.fixture
def unconfirmed_joins(monkeypatch):
    """Keeps joins and leaves from waiting for the node, which never replies in a test without I/O."""
    monkeypatch.setattr("starling_worker._adapter.managers._APPLY_SECONDS", 0)


@pytest.hookimpl(tryfirst=True)
def pytest_pyfunc_call(pyfuncitem):
    """Runs a coroutine test, and closes its clients on the same event loop."""
    if not inspect.iscoroutinefunction(pyfuncitem.obj):
        return None
    arguments = {name: pyfuncitem.funcargs[name] for name in inspect.signature(pyfuncitem.obj).parameters}

    async def run():
        try:
            await pyfuncitem.obj(**arguments)
        finally:
            if "clients" in arguments:
                await arguments["clients"].close()

    asyncio.run(run())
    return True
