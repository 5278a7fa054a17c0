"""Does the work of starling_worker.pth for a copy of the package in a folder of PYTHONPATH.

Python runs only the first module of this name, so this one also runs the one that it hides.

Invariant: every version of Python can run this file, so its annotations are comments.
"""

import os
import sys

_FOLDER = os.path.dirname(os.path.abspath(__file__))
_ALIAS = "_starling_http"


def _other_folders():  # type: () -> list[str]
    return [folder for folder in sys.path if os.path.abspath(folder) != _FOLDER]


def _load_hooks():  # type: () -> None
    from importlib import import_module
    from importlib.machinery import PathFinder

    package = os.path.join(_FOLDER, "starling_worker")
    installed = PathFinder.find_spec("starling_worker", _other_folders())
    if installed and installed.origin and os.path.isdir(os.path.join(os.path.dirname(installed.origin), "_launch")):
        # The application has chosen a version, and that one has the hooks too.
        package, sys.path[:] = os.path.dirname(installed.origin), _other_folders()
    # The .pth file of an installed version has already run, and has found this folder's copy.
    sys.meta_path[:] = [finder for finder in sys.meta_path if not type(finder).__module__.startswith(_ALIAS)]
    for name in [name for name in sys.modules if name.startswith((_ALIAS, "starling_worker."))]:
        del sys.modules[name]
    alias = sys.modules[_ALIAS] = type(sys)(_ALIAS)
    alias.__path__ = [os.path.join(package, "_http")]
    import_module(_ALIAS + ".preload").install()


class _TooOld:
    """Gives the supervisor the reason when the application imports python-socketio. It finds no module."""

    def find_spec(self, name, path=None, target=None):  # type: (str, object, object) -> None
        if name != "socketio":
            return
        import json
        import socket

        port, _, token = os.environ["STARLING_RUN"].partition(":")
        reason = "Starling needs Python 3.11 or later, and this is " + sys.version.split()[0]
        with socket.socket() as worker, socket.socket() as supervisor:
            supervisor.settimeout(30)
            is_job = worker.connect_ex(("127.0.0.1", int(os.environ.get("STARLING_HTTP_PORT", "0")))) == 0
            if not is_job and supervisor.connect_ex(("127.0.0.1", int(port))) == 0:
                supervisor.sendall(json.dumps({"token": token, "stock": reason}).encode() + b"\n")
                supervisor.recv(4096)


def _stay_first(event, _):  # type: (str, object) -> None
    """OpenTelemetry's launcher puts a sitecustomize before this one, which would not run this one."""
    if event == "os.exec":
        os.environ["PYTHONPATH"] = _FOLDER + os.pathsep + os.environ.get("PYTHONPATH", "")


def _run_hidden_module():  # type: () -> None
    places = [(index, folder) for index, folder in enumerate(sys.path) if os.path.abspath(folder) == _FOLDER]
    this, sys.path[:] = sys.modules.pop("sitecustomize", None), _other_folders()
    try:
        __import__("sitecustomize")
    except ImportError as error:
        if not str(error).rstrip("'").endswith("sitecustomize"):
            raise
    finally:
        for index, folder in places:
            sys.path.insert(index, folder)
        if this:
            sys.modules.setdefault("sitecustomize", this)


try:
    if "STARLING_RUN" in os.environ and sys.hexversion >= 0x030B0000:
        _load_hooks()
        if os.path.basename(sys.argv[0]) == "opentelemetry-instrument":
            sys.addaudithook(_stay_first)
    elif "STARLING_RUN" in os.environ and sys.hexversion >= 0x03040000:
        sys.meta_path.insert(0, _TooOld())
finally:
    _run_hidden_module()
