"""Checks that an application can run behind Starling, and compares its settings with a node's."""

import sys
from dataclasses import dataclass
from typing import Any

import socketio

from .._base.errors import StarlingError
from .._wire.fields import Json
from .members import check_members

NO_INSTRUMENT = "instrument() does not work behind Starling: remove it, and use the nodes' Admin UI"
_CODEC = ("encode", "decode", "ext_hook")


@dataclass(frozen=True)
class Application:
    server: Any
    parser: str
    path: str | None
    environ: dict[str, object]

    @classmethod
    def inspect(cls, sio: Any, path: str | None = None) -> "Application":
        """Accepts a `Server`, an `AsyncServer` or Flask-SocketIO's `SocketIO`."""
        server, environ = sio, {}
        if hasattr(sio, "init_app"):
            middleware = getattr(sio, "sockio_mw", None)
            if middleware is None:
                raise StarlingError("unsupported", "call init_app(app) before use_starling")
            server, environ = sio.server, {"flask.app": middleware.flask_app}
            path = path or middleware.engineio_path
        if not isinstance(server, (socketio.Server, socketio.AsyncServer)):
            raise TypeError("use_starling needs a socketio.Server, a socketio.AsyncServer or a flask_socketio.SocketIO")
        check_members(server)
        if hasattr(server.manager, "_timestamps"):
            # The wrappers that `instrument()` installs depend on Engine.IO's own sockets, and would fail for every
            # client.
            raise StarlingError("unsupported", NO_INSTRUMENT)
        if server.eio.sockets:
            raise StarlingError("unsupported", "call use_starling before the server has clients")
        check_monkey_patching(server.async_mode)
        return cls(server, _parser(server.packet_class), path, environ)

    def differences(self, node: Json) -> list[str]:
        """Describes each setting in which the application differs from the node."""
        eio = self.server.eio
        pairs = [
            ("ping_interval", eio.ping_interval, node["ping_interval_ms"] / 1000),
            ("ping_timeout", eio.ping_timeout, node["ping_timeout_ms"] / 1000),
            ("max_http_buffer_size", eio.max_http_buffer_size, node["max_payload"]),
            ("allow_upgrades", eio.allow_upgrades and "websocket" in eio.transports, True),
        ]
        origins = eio.cors_allowed_origins
        if origins and not callable(origins):
            origins = [origins] if isinstance(origins, str) else origins
            pairs.append(("cors_allowed_origins", sorted(origins), sorted(node["cors_origins"])))
        return [f"{name} is {ours!r} here and {theirs!r} on the node" for name, ours, theirs in pairs if ours != theirs]


def _parser(packet_class: Any) -> str:
    packed = [base for base in packet_class.__mro__ if base.__name__ == "MsgPackPacket"]
    stock = packed[-1] if packed else socketio.packet.Packet
    # The nodes cannot convert a MessagePack extension that the application has defined.
    if any(getattr(packet_class, name, None) is not getattr(stock, name, None) for name in _CODEC):
        problem = "Starling supports only the serializers 'default' and 'msgpack', without an ext_hook"
        raise StarlingError("unsupported", problem)
    return "msgpack" if packed else "default"


def check_monkey_patching(async_mode: str) -> None:
    """Checks that gevent or Eventlet has patched the standard library, whose sockets and threads the worker uses."""
    if async_mode.startswith("gevent"):
        monkey = sys.modules.get("gevent.monkey")
        patched = monkey is not None and all(map(monkey.is_module_patched, ("socket", "threading", "time")))
        remedy = "gevent.monkey.patch_all()"
    elif async_mode == "eventlet":
        patched = all(map(sys.modules["eventlet.patcher"].is_monkey_patched, ("socket", "thread", "time")))
        remedy = "eventlet.monkey_patch()"
    else:
        return
    if not patched:
        advice = f"call {remedy} before all other imports, or pass async_mode='threading'"
        raise StarlingError("unsupported", f"async_mode {async_mode!r} needs monkey patching: {advice}")
