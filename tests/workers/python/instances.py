"""Runs commands under `starling start`, with the package merely copied to a folder of `PYTHONPATH`."""

import asyncio
import contextlib
import os
import shlex
import shutil
import signal
import subprocess
import sys
from collections.abc import Iterator
from pathlib import Path

from harness import PACKAGE, TESTS, TIMEOUT, free_ports, until

STARLING = os.path.abspath(os.environ["STARLING_BIN"])


def copy_package(folder: Path) -> Path:
    if folder.exists():
        return folder
    folder.mkdir()
    shutil.copy(PACKAGE / "sitecustomize.py", folder)
    (folder / "starling_worker").symlink_to(PACKAGE / "src/starling_worker")
    return folder


class Instance:
    """`command` is a shell script that can use `$PORT`. If `flags` is None, it runs without Starling."""

    def __init__(self, parent: Path, command: str, flags: str | None, variables: dict[str, str]) -> None:
        (self.port,) = free_ports(1)
        self.url, self.folder = f"http://127.0.0.1:{self.port}", parent / str(self.port)
        self.folder.mkdir()
        self._environment = {
            **os.environ,
            "PATH": f"{Path(sys.executable).parent}{os.pathsep}{os.environ['PATH']}",
            "PYTHONPATH": f"{copy_package(parent.parent / 'copy')}{os.pathsep}{TESTS}",
            # All tests share the compiled modules.
            "PYTHONPYCACHEPREFIX": str(parent.parent / "bytecode"),
            "PYTHONDONTWRITEBYTECODE": "",
            "PORT": str(self.port),
            "PWD": str(self.folder),
            "TICKETS": str(self.folder),
            **variables,
        }
        launcher = [] if flags is None else [STARLING, *shlex.split(flags), "--"]
        with (self.folder / "log").open("a") as log:
            self.process = subprocess.Popen(
                [*launcher, "sh", "-c", command],
                cwd=self.folder,
                env=self._environment,
                stdin=subprocess.DEVNULL,
                stdout=log,
                stderr=log,
                start_new_session=True,
            )

    def log(self) -> str:
        return (self.folder / "log").read_text()

    async def prints(self, text: str) -> None:
        await until(lambda: self.process.poll() is not None or text in self.log())
        assert text in self.log()

    async def links(self) -> None:
        await self.prints("the application serves")
        assert "as a stock server" not in self.log()

    async def listens(self) -> None:
        async def accepts() -> bool:
            with contextlib.suppress(OSError):
                (await asyncio.open_connection("127.0.0.1", self.port))[1].close()
                return True
            return False

        await until(accepts)

    async def command(self, *words: str) -> str:
        options = {"cwd": self.folder, "env": self._environment, "text": True, "timeout": 2 * TIMEOUT}
        return await asyncio.to_thread(subprocess.check_output, [STARLING, *words], **options)


@contextlib.contextmanager
def instance(folder: Path, command: str, flags: str | None = "start", **variables: str) -> Iterator[Instance]:
    started = Instance(folder, command, flags, variables)
    try:
        yield started
    finally:
        with contextlib.suppress(ProcessLookupError):
            os.killpg(started.process.pid, signal.SIGKILL)
        started.process.wait()
        print(started.log())
